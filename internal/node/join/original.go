package join

// This file recognizes a copy of a DataDir whose original still runs.
//
// Suppose that node-3 runs at 10.0.0.3, and a copy of its volume starts at 10.0.0.9. The leader refuses the copy only
// while the original holds its lease. A supervisor would restart the copy until the original restarts too, and the copy
// would then take its place. So a node that starts at a new address calls its former one. If another process with its
// identity responds there, the node marks its DataDir, which then stays refused.
//
// The original may be elsewhere by now, or a firewall may have hidden it. A node therefore also calls the address that
// the leader names in a refusal. The refusal alone is no evidence, because it may be due to the lease of the node's
// previous process. Of two processes with one identity, the one that the cluster has registered counts as the original.

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
)

// originalWait is how long a silent former address can delay a start. WatchForOriginal hears later responses.
const originalWait = 250 * time.Millisecond

// CheckOriginal returns ErrRefused if the node runs on a copy of a DataDir, and its original responds promptly. Call it
// before the node gossips or campaigns, because the copies of a majority could elect a leader that the originals obey.
// It sends nothing unless the node's address has changed.
func (m *RecordMaintainer) CheckOriginal(ctx context.Context) error {
	if record := m.Store.LastKnownTopology().NodeByUUID(m.Self.UUID); record != nil {
		m.formerAddr = record.RaftAddr
	}
	return m.callOriginal(ctx, m.formerAddr, originalWait)
}

// WatchForOriginal continues the search of CheckOriginal until the node has registered.
func (m *RecordMaintainer) WatchForOriginal(ctx context.Context) error {
	for {
		err := m.callOriginal(ctx, m.formerAddr, joinRequestTimeout)
		if err != nil || !wakeup.Sleep(ctx, membership.RetryInterval) ||
			membership.WasRegistered(m.Store.Topology(), m.Self) {
			return err
		}
	}
}

// findOriginal calls the address that the leader has named in a refusal, if there is one.
func (m *RecordMaintainer) findOriginal(ctx context.Context, refusal error) error {
	_, rest, _ := strings.Cut(refusal.Error(), " is still registered at ") // Release 0.1.0 has this text too.
	addr, _, _ := strings.Cut(rest, ",")
	return m.callOriginal(ctx, addr, joinRequestTimeout)
}

// callOriginal refuses the node if another process with its identity responds at addr. The node may also reach itself
// there, for example through NAT, or an unrelated node that has taken over the address.
func (m *RecordMaintainer) callOriginal(ctx context.Context, addr string, timeout time.Duration) error {
	if addr == "" || addr == m.Self.RaftAddr {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	other, err := m.Client.Identity(ctx, addr)
	if err != nil || other.UUID != m.Self.UUID || other.Incarnation == m.Self.Incarnation {
		return nil
	}
	return m.refusePermanently(fmt.Sprintf("DataDir %s is a copy, because node %s runs at %s with the same identity. "+
		"To copy a cluster, restore its backup into a new one. To move that node here without losing its later "+
		"writes, stop it, move this directory aside, and copy its DataDir again. If that node is lost, or is itself "+
		"the stale copy, stop it and move its DataDir aside instead. The leader may then call this one older; start "+
		"it again until that ends. To start this one",
		m.config.DataDir, m.Self.ID, addr))
}

// refusePermanently returns ErrRefused with the given reason, and marks DataDir so that later starts fail too.
// The reason must end with the case in which the operator should remove the mark.
func (j *Joiner) refusePermanently(reason string) error {
	reason += ", remove the file " + filepath.Join(j.config.DataDir, raftstore.LeaveMarkerFile)
	return errors.Join(fmt.Errorf("%w: %s", ErrRefused, reason), j.identity.MarkRefused(reason))
}
