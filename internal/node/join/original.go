package join

// This file recognizes a copy of a DataDir whose original still runs.
//
// Suppose that node-3 runs at 10.0.0.3, and a copy of its volume starts at 10.0.0.9. The leader refuses the copy only
// while the original holds its lease. A supervisor would restart the copy until the original restarts too, and the copy
// would then take its place. So a node that starts at a new address calls its former one. If another process with its
// identity responds there, the node marks its DataDir, which then stays refused.
//
// A refusal by the leader is no such evidence, but only a reason for one more call. It may be due to the lease of the
// node's previous process, and it also strikes an original whose copy has taken its place. For the same reason, the
// DataDir itself records its address: the Raft log of an original can hold the registration of its copy.

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
)

const (
	// addressFile is the file in DataDir with the RaftAddr at which that DataDir has last registered. After a space
	// follows the one before that, if there is any.
	addressFile = "address"
	// originalWait is how long a silent former address can delay a start. WatchForOriginal hears later responses.
	originalWait = 250 * time.Millisecond
)

// CheckOriginal returns ErrRefused if the node runs on a copy of a DataDir, and its original responds promptly. Call it
// before the node gossips or campaigns, because the copies of a majority could elect a leader that the originals obey.
// It sends nothing unless the node's address has changed.
func (m *RecordMaintainer) CheckOriginal(ctx context.Context) error {
	recorded, _ := os.ReadFile(filepath.Join(m.config.DataDir, addressFile))
	m.formerAddr, m.earlierAddr, _ = strings.Cut(string(recorded), " ")
	m.isAddrRecorded = m.formerAddr == m.Self.RaftAddr
	if m.formerAddr == "" { // Release 0.1.0 records no address.
		if record := m.Store.LastKnownTopology().NodeByUUID(m.Self.UUID); record != nil {
			m.formerAddr = record.RaftAddr
		}
	}
	return m.callOriginal(ctx, m.formerAddr, originalWait)
}

// WatchForOriginal continues the search of CheckOriginal until the node has registered, and then records its address.
func (m *RecordMaintainer) WatchForOriginal(ctx context.Context) error {
	if m.isAddrRecorded {
		return nil
	}
	for {
		err := m.callOriginal(ctx, m.formerAddr, joinRequestTimeout)
		if err != nil || !wakeup.Sleep(ctx, membership.RetryInterval) {
			return err
		}
		if membership.WasRegistered(m.Store.Topology(), m.Self) {
			break
		}
	}
	addrs := m.Self.RaftAddr + " " + m.formerAddr
	if err := fsutil.WriteDurably(filepath.Join(m.config.DataDir, addressFile), []byte(addrs)); err != nil {
		m.logger.Warn("cannot record this node's address in DataDir", "error", err)
	}
	return nil
}

// findOriginal makes the call that follows a refusal by the leader. A copy may have registered among other copies,
// before it could reach its original. Or the original may have moved too, to the address that the leader names.
func (m *RecordMaintainer) findOriginal(ctx context.Context, refusal error) error {
	addr := m.earlierAddr
	if m.formerAddr != m.Self.RaftAddr {
		_, addr, _ = strings.Cut(refusal.Error(), " is still registered at ") // Release 0.1.0 has this text too.
		addr, _, _ = strings.Cut(addr, ",")
	}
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
	return m.refusePermanently(fmt.Sprintf("DataDir %s is a copy, and its original has responded as node %s at %s. "+
		"To copy a cluster, restore its backup into a new one. To move the node without losing its later writes, "+
		"stop it, move this directory aside, and copy its DataDir again. Only if the original is permanently lost",
		m.config.DataDir, m.Self.ID, addr))
}

// refusePermanently returns ErrRefused with the given reason, and marks DataDir so that later starts fail too.
// The reason must end with the case in which the operator should remove the mark.
func (j *Joiner) refusePermanently(reason string) error {
	reason += ", remove the file " + filepath.Join(j.config.DataDir, raftstore.LeaveMarkerFile)
	return errors.Join(fmt.Errorf("%w: %s", ErrRefused, reason), j.identity.MarkRefused(reason))
}
