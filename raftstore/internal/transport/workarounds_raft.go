package transport

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// This file adds features that hashicorp/raft lacks as of v1.7.3.

// SetHeartbeatHandler implements raft.Transport. It ignores the handler, so that only Raft's main loop changes the term
// and the role.
//
// The handler would do both on the connection's goroutine. Suppose that a candidate waits for the votes of term 5, and
// that the leader of term 6 sends a heartbeat. The handler moves the node to term 6, but does not wake the main loop,
// which continues to count. The next late vote then makes the node a second leader of term 6.
//
// Upstream: https://github.com/hashicorp/raft/issues/695. Use the handler when it changes no state.
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// mainLoopTimeout is how long a heartbeat of the current term waits for Raft's main loop, which blocks during each
// write. The transport then answers it, and changes nothing. Otherwise a leader would step down whenever the disks of a
// majority stalled for a second, and all leases would end, although no election can succeed without those disks.
//
// The answer says only that this node is still in the leader's term. It acknowledges no entry.
const mainLoopTimeout = 50 * time.Millisecond

// maxAppendBytes is the approximate size limit of the entries in one AppendEntries request. A failed request
// is resent in full, so small requests lose less progress on a slow network.
const maxAppendBytes = 512 << 10

// limitRequest truncates the entries of a request to maxAppendBytes, or to a single larger one, and returns their size
// in bytes. It also withholds the receiver's pending demotion. After a successful response, Raft continues after the
// last entry that remains in the request.
//
// It lowers the commit index to that entry, because the receiver compares no later one with the leader's. Raft
// would commit up to the end of the receiver's log, where a former leader's entries may remain.
//
// Upstream: Config.MaxAppendEntries limits the number of entries, not their size. Remove this when Config has a limit
// in bytes, and appendEntries in raft.go commits nothing beyond the request.
func limitRequest(to raft.ServerID, args *raft.AppendEntriesRequest) (size int) {
	for i, e := range args.Entries {
		if (size+len(e.Data) > maxAppendBytes && i > 0) || isPendingDemotion(to, e, args) {
			args.Entries = args.Entries[:i]
			break
		}
		size += len(e.Data)
	}
	args.LeaderCommitIndex = min(args.LeaderCommitIndex, args.PrevLogEntry+uint64(len(args.Entries)))
	return size
}

// isPendingDemotion reports whether e takes the vote of a server, and the request's leader has yet to commit it. The
// server must not get such an entry. The feed sends it once it is committed.
//
// Suppose that A, B, C and D vote, and that the leader A fails when only D has stored its own demotion. B and C need
// the vote of D, which refuses them, because it has the longest log. And D would never campaign.
//
// Upstream: runFollower in raft.go. Remove this when such a server campaigns, as in section 4.2.2 of the Raft thesis.
func isPendingDemotion(id raft.ServerID, e *raft.Log, args *raft.AppendEntriesRequest) bool {
	return e.Type == raft.LogConfiguration && e.Term == args.Term && e.Index > args.LeaderCommitIndex &&
		!slices.ContainsFunc(raft.DecodeConfiguration(e.Data).Servers, func(s raft.Server) bool { return s.ID == id })
}

// Retrying is the transport that Raft uses. It retries AppendEntries to an unreachable server until
// the server returns. If Raft saw the failures, it would back off for up to 10 s, even after the server
// responds to heartbeats again. A restarted node would have no topology during that time.
//
// Even one failure matters, because Raft repeats the request only with the next entry, or after 2 to 4 s. Suppose that
// a firewall rejects a node for a second, and that the lost entry gives its replicas new sessions. The node can store
// no write until it has that entry, and the primaries would soon have it suspended as slow.
//
// Upstream: https://github.com/hashicorp/raft/pull/494 limits the backoff only for heartbeats;
// scripts/dependencies/raft-follower-returns.sh shows the delay. Remove this when a successful heartbeat ends the
// backoff.
type Retrying struct {
	*Transport
	// ShouldRetry reports whether a failed request of the given term to the server should be retried.
	ShouldRetry func(id raft.ServerID, term uint64) bool
}

// maxRetryInterval limits the backoff between retries of AppendEntries.
const maxRetryInterval = 500 * time.Millisecond

// minRetryInterval is the initial backoff between retries of AppendEntries.
const minRetryInterval = maxRetryInterval / 32

// RetryDelay returns how long to wait after the given number of failed requests in a row. It is at most 500 ms.
func RetryDelay(failures int) time.Duration {
	return wakeup.Backoff(failures, minRetryInterval, maxRetryInterval)
}

// AppendEntries implements raft.Transport. It does not retry heartbeats.
func (t Retrying) AppendEntries(id raft.ServerID, addr raft.ServerAddress, args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse) error {
	for failures := 1; ; failures++ {
		err := t.Transport.AppendEntries(id, addr, args, resp)
		if err == nil || isHeartbeat(raft.RPC{Command: args}) || !t.ShouldRetry(id, args.Term) {
			return err
		}
		if !wakeup.Sleep(t.ctx, RetryDelay(failures)) {
			return err
		}
	}
}
