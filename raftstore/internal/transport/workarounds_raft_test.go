package transport

import (
	"testing"

	"github.com/hashicorp/raft"
)

// A request keeps at least one entry. A truncated request's commit index does not exceed its last entry.
func TestLimitBatchSize_TruncatesLargeRequests(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		sizes       []int
		wantEntries int
		wantCommit  uint64
	}{
		{nil, 0, 9},
		{[]int{1, 2, 3}, 3, 9},
		{[]int{2 * maxAppendBytes}, 1, 9},
		{[]int{2 * maxAppendBytes, 1}, 1, 1},
		{[]int{maxAppendBytes / 2, maxAppendBytes / 2, 1, 1}, 2, 2},
	} {
		args := &raft.AppendEntriesRequest{LeaderCommitIndex: 9}
		for i, n := range tc.sizes {
			args.Entries = append(args.Entries, &raft.Log{Index: uint64(i + 1), Data: make([]byte, n)})
		}
		limitBatchSize(args)
		if len(args.Entries) != tc.wantEntries || args.LeaderCommitIndex != tc.wantCommit {
			t.Errorf("sizes %v: got %d entries and commit index %d, want %d and %d",
				tc.sizes, len(args.Entries), args.LeaderCommitIndex, tc.wantEntries, tc.wantCommit)
		}
	}
}
