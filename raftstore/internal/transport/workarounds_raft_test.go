package transport

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// A request keeps at least one entry. Its commit index does not exceed its last entry.
func TestLimitRequest_LimitsTheSizeAndTheCommitIndex(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		sizes       []int
		wantEntries int
		wantCommit  uint64
	}{
		{nil, 0, 4},
		{[]int{1, 2, 3}, 3, 7},
		{[]int{1, 2, 3, 4, 5, 6}, 6, 9},
		{[]int{2 * maxAppendBytes}, 1, 5},
		{[]int{2 * maxAppendBytes, 1}, 1, 5},
		{[]int{maxAppendBytes / 2, maxAppendBytes / 2, 1, 1}, 2, 6},
	} {
		args := &raft.AppendEntriesRequest{PrevLogEntry: 4, LeaderCommitIndex: 9}
		for i, n := range tc.sizes {
			args.Entries = append(args.Entries, &raft.Log{Index: uint64(i + 5), Data: make([]byte, n)})
		}
		limitRequest("u-1", args)
		if len(args.Entries) != tc.wantEntries || args.LeaderCommitIndex != tc.wantCommit {
			t.Errorf("sizes %v: got %d entries and commit index %d, want %d and %d",
				tc.sizes, len(args.Entries), args.LeaderCommitIndex, tc.wantEntries, tc.wantCommit)
		}
	}
}

func TestLimitRequest_WithholdsOnlyAPendingDemotion(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		to           raft.ServerID // validConfiguration lists only u-2.
		term, commit uint64
		wantEntries  int
	}{
		"a remaining voter":   {"u-2", 9, 4, 3},
		"the demoted voter":   {"u-1", 9, 4, 1},
		"after the commit":    {"u-1", 9, 6, 3},
		"from a later leader": {"u-1", 10, 4, 3}, // It sends entries only if a later one promotes the voter again.
	} {
		args := &raft.AppendEntriesRequest{Term: tt.term, PrevLogEntry: 4, LeaderCommitIndex: tt.commit}
		for i, kind := range []raft.LogType{raft.LogCommand, raft.LogConfiguration, raft.LogCommand} {
			args.Entries = append(args.Entries,
				&raft.Log{Index: uint64(i + 5), Term: 9, Type: kind, Data: validConfiguration})
		}
		if limitRequest(tt.to, args); len(args.Entries) != tt.wantEntries {
			t.Errorf("%s: got %d entries, want %d", name, len(args.Entries), tt.wantEntries)
		}
	}
}

// Raft's main loop is busy for a second here, and then rejects the request.
func TestHeartbeat_WaitsForTheMainLoopUnlessItChangesNothing(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		req      raft.AppendEntriesRequest
		wantWait time.Duration
	}{
		"the current term": {raft.AppendEntriesRequest{Term: loopbackTerm}, mainLoopTimeout},
		"a later term":     {raft.AppendEntriesRequest{Term: loopbackTerm + 1}, time.Second},
		"an earlier term":  {raft.AppendEntriesRequest{Term: loopbackTerm - 1}, time.Second},
		"no heartbeat":     {raft.AppendEntriesRequest{Term: loopbackTerm, PrevLogEntry: 7}, time.Second},
	} {
		bubble.Test(t, func(t *testing.T) {
			trans, _ := newLoopback(t)
			trans.SetHeartbeatHandler(func(raft.RPC) { t.Errorf("%s: the fast path has got the request", name) })
			mainLoop := time.AfterFunc(time.Second, func() {
				rpc := <-trans.Consumer()
				rpc.Respond(new(raft.AppendEntriesResponse), nil)
			})
			defer mainLoop.Stop()

			var resp raft.AppendEntriesResponse
			began := time.Now()
			tt.req.RPCHeader = testHeader
			err := trans.AppendEntries("u-1", "a:1", &tt.req, &resp)
			if wait := time.Since(began); err != nil || wait != tt.wantWait || resp.Success != (wait < time.Second) {
				t.Errorf("%s: got %+v, %v after %v; want a response after %v", name, resp, err, wait, tt.wantWait)
			}
		})
	}
}
