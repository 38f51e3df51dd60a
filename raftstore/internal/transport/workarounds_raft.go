package transport

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// This file adds features that hashicorp/raft lacks as of v1.7.3.

// maxAppendBytes is the approximate size limit of the entries in one AppendEntries request. A failed request
// is resent in full, so small requests lose less progress on a slow network.
const maxAppendBytes = 512 << 10

// limitBatchSize truncates the entries of a request to maxAppendBytes, and returns their size in bytes. It
// always keeps the first entry. After a successful response, Raft continues after the last entry that remains
// in the request.
//
// Upstream: Config.MaxAppendEntries limits the number of entries, not their size. Remove this when Config has
// a limit in bytes.
func limitBatchSize(args *raft.AppendEntriesRequest) (size int) {
	for i, e := range args.Entries {
		if size+len(e.Data) > maxAppendBytes && i > 0 {
			args.Entries = args.Entries[:i]
			args.LeaderCommitIndex = min(args.LeaderCommitIndex, args.Entries[i-1].Index)
			break
		}
		size += len(e.Data)
	}
	return size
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
// findings/raft-follower-returns.sh shows the delay. Remove this when a successful heartbeat ends the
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
