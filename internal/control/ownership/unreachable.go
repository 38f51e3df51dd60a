package ownership

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// probeInterval is the delay between attempts to resend a missed write to an unreachable replica.
const probeInterval = 100 * time.Millisecond

// unreachableReplicas is a circuit breaker for replicas that do not acknowledge this node's writes.
//
// In a one-way network partition, a replica can fetch a snapshot but cannot receive writes. It would
// rejoin the in-sync set again and again, and stall writes for ReplicaTimeout each time. The primary
// therefore refuses it a snapshot until it has acknowledged one of the writes that it missed.
type unreachableReplicas struct {
	mu        sync.Mutex
	missed    map[string]map[int]missedWrite // the latest missed write, by node ID and partition
	snapshots map[int]snapshotHistory        // by partition
}

// missedWrite is a write that a replica did not acknowledge in time.
type missedWrite struct {
	partition *topology.Partition // as it was when the write began
	send      SendFunc
}

// isAcceptableTo reports whether the node would still accept the write: the epoch is unchanged,
// and the node is still a replica.
func (w missedWrite) isAcceptableTo(t *topology.Topology, nodeID string) bool {
	p := t.Partitions[w.partition.Index]
	return p.Epoch == w.partition.Epoch && t.ReceivesWrites(p, nodeID)
}

// snapshotHistory records the topology versions at which this node last served and last refused a
// snapshot of one partition in one epoch.
type snapshotHistory struct {
	epoch       uint64
	lastServed  uint64
	lastRefused uint64
}

// awaitsSnapshot reports whether this node has refused a snapshot, and served none, since the
// learner's session began. The snapshot that the learner eventually gets contains all current writes.
func (u *unreachableReplicas) awaitsSnapshot(p *topology.Partition, learner *topology.Replica) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	history := u.snapshots[p.Index]
	return history.epoch == p.Epoch && history.lastServed < learner.Session && learner.Session <= history.lastRefused
}

// admitSnapshot decides whether to serve a snapshot of p, and records the decision. A request does
// not identify its learner, so admitSnapshot refuses it only if all active learners are unreachable.
func (u *unreachableReplicas) admitSnapshot(t *topology.Topology, p *topology.Partition) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	var unreachable []string
	learners := 0
	for _, replica := range p.Replicas {
		if replica.State != topology.ReplicaLearner || !t.Active(replica.Node) {
			continue
		}
		learners++
		if len(u.missed[replica.Node]) > 0 {
			unreachable = append(unreachable, replica.Node)
		}
	}

	if u.snapshots == nil {
		u.snapshots = make(map[int]snapshotHistory)
	}
	history := u.snapshots[p.Index]
	if history.epoch != p.Epoch {
		history = snapshotHistory{epoch: p.Epoch}
	}
	if learners > 0 && len(unreachable) == learners {
		history.lastRefused = t.Version
		u.snapshots[p.Index] = history
		return fmt.Errorf("%w: %s does not acknowledge writes from %s: open its service ports",
			topology.ErrUnavailable, strings.Join(unreachable, ", "), p.Primary)
	}
	history.lastServed = t.Version
	u.snapshots[p.Index] = history
	return nil
}

// recordMiss records that a node missed a write. It reports whether the node counted as reachable
// until this call.
func (u *unreachableReplicas) recordMiss(nodeID string, write missedWrite) (first bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.missed == nil {
		u.missed = make(map[string]map[int]missedWrite)
	}
	first = u.missed[nodeID] == nil
	if first {
		u.missed[nodeID] = make(map[int]missedWrite)
	}
	u.missed[nodeID][write.partition.Index] = write
	return first
}

// nextProbe returns a missed write that the node would still accept, and discards obsolete ones.
// If no such write remains, it marks the node as reachable and returns false.
func (u *unreachableReplicas) nextProbe(t *topology.Topology, nodeID string) (missedWrite, bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for partition, write := range u.missed[nodeID] {
		if write.isAcceptableTo(t, nodeID) {
			return write, true
		}
		delete(u.missed[nodeID], partition)
	}
	delete(u.missed, nodeID)
	return missedWrite{}, false
}

// markReachable forgets the writes that a node missed.
func (u *unreachableReplicas) markReachable(nodeID string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	delete(u.missed, nodeID)
}

// probeUntilReachable resends missed writes to a node until it acknowledges one of them, all of
// them are obsolete, or this node stops.
func (m *Manager) probeUntilReachable(nodeID string) {
	for {
		t := m.Topology()
		write, ok := m.unreachable.nextProbe(t, nodeID)
		if !ok {
			return
		}
		acceptable := func() bool { return write.isAcceptableTo(m.Topology(), nodeID) }
		err := m.deliver(m.lifetime, *t.Node(nodeID).Public(), write.send, acceptable)
		acknowledged := err == nil && acceptable() // deliver also returns nil for an obsolete write.
		if acknowledged || m.lifetime.Err() != nil {
			m.unreachable.markReachable(nodeID)
			return
		}
		wakeup.Sleep(m.lifetime, probeInterval)
	}
}
