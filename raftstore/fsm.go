package raftstore

import (
	"fmt"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

// stateMachine implements raft.FSM. It decodes each entry, applies it to the topology, and publishes the
// result. It never runs user code. Raft calls Apply, Snapshot, Restore and StoreConfiguration from one
// goroutine.
type stateMachine struct {
	health  *disk.Health
	logPath string // for error messages
	// adoptClusterVersion is Identity.AdoptClusterVersion.
	adoptClusterVersion func(int) error
	// onApply runs before each topology is published. It may be nil.
	onApply func(before, after *topology.Topology)

	topology    atomic.Pointer[topology.Topology]
	configIndex atomic.Uint64     // index of the newest configuration since the last Restore
	changed     wakeup.Set        // signaled when the topology, the voters or the leader change
	compaction  compactionTrigger // bytes applied since the newest snapshot
	recent      atomic.Value      // a recentTopologies, once an entry has been applied
}

var _ raft.ConfigurationStore = (*stateMachine)(nil)

func newStateMachine(health *disk.Health, logPath string, adoptClusterVersion func(int) error) *stateMachine {
	m := &stateMachine{
		health:     health,
		logPath:    logPath,
		compaction: compactionTrigger{limit: compactionBytes, due: make(chan struct{}, 1)},

		adoptClusterVersion: adoptClusterVersion,
	}
	m.topology.Store(&topology.Topology{})
	return m
}

// Apply implements raft.FSM. It returns an fsm.Result, or an error if this node has failed.
func (m *stateMachine) Apply(entry *raft.Log) any {
	if err := m.health.Err(); err != nil {
		return err
	}
	decoded, err := fsm.DecodeEntry(entry.Data)
	if err != nil {
		// Skipping an entry that other nodes apply would make this node's topology diverge permanently.
		err = fmt.Errorf("raftstore: entry %d of %s: %w: upgrade this node to the version of the others; "+
			"if no newer version wrote it, %s", entry.Index, m.logPath, err, disk.ReplaceAdvice)
		m.health.Fail(err)
		return err
	}
	next, outcomes := fsm.Apply(m.topology.Load(), entry.Index, decoded)
	// The rest of the node may use the formats of a cluster version as soon as it is published.
	if err := m.adoptClusterVersion(next.ClusterVersion); err != nil {
		m.health.Fail(err)
		return err
	}
	m.remember(entry.Index, next)
	m.publish(next)
	m.compaction.add(len(entry.Data))
	return fsm.Result{Index: entry.Index, Outcomes: outcomes}
}

func (m *stateMachine) publish(t *topology.Topology) {
	if m.onApply != nil {
		m.onApply(m.topology.Load(), t)
	}
	m.topology.Store(t)
	m.changed.Wake()
}

// StoreConfiguration implements raft.ConfigurationStore. It records the configuration's index, which the next
// membership change needs for its compare-and-set. Raft does not expose that index elsewhere.
func (m *stateMachine) StoreConfiguration(index uint64, c raft.Configuration) {
	m.configIndex.Store(index)
	size := 0
	for _, s := range c.Servers { // every configuration entry lists all voters
		size += len(s.ID) + len(s.Address)
	}
	m.compaction.add(size)
	m.changed.Wake() // The feed must take over a demoted voter, however late the change has committed.
}

// Snapshot implements raft.FSM. Topologies are immutable, so it only captures the pointer.
func (m *stateMachine) Snapshot() (raft.FSMSnapshot, error) {
	if err := m.health.Err(); err != nil {
		return nil, err
	}
	m.compaction.reset()
	return snapshot{m.topology.Load(), &m.compaction}, nil
}

// Restore implements raft.FSM: the snapshot replaces the topology.
func (m *stateMachine) Restore(r io.ReadCloser) error {
	b, err := io.ReadAll(io.LimitReader(r, disk.MaxSnapshotBytes))
	if err != nil {
		return fmt.Errorf("raftstore: read snapshot: %w", err)
	}
	t, err := fsm.DecodeSnapshot(b)
	if err != nil {
		err = fmt.Errorf("raftstore: snapshot: %w: upgrade this node to the version of the others; "+
			"if no newer version wrote it, %s", err, disk.ReplaceAdvice)
		if m.health.Running() {
			// The leader sent this snapshot, and would resend it indefinitely. During Open the error is not
			// fatal, because Raft falls back to the previous snapshot.
			m.health.Fail(err)
		}
		return err
	}
	m.configIndex.Store(0) // makes Store.configIndex read the index from the snapshot
	m.publish(t)
	m.compaction.reset()
	m.compaction.setSnapshotSize(len(b))
	return nil
}

// snapshot implements raft.FSMSnapshot. Raft persists it while newer entries are applied.
type snapshot struct {
	topology   *topology.Topology
	compaction *compactionTrigger
}

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	b, err := fsm.EncodeSnapshot(s.topology)
	if err == nil {
		_, err = sink.Write(b)
	}
	if err != nil {
		// An error from Cancel would hide the original error.
		_ = sink.Cancel()
		return fmt.Errorf("raftstore: write snapshot: %w", err)
	}
	s.compaction.setSnapshotSize(len(b))
	return sink.Close()
}

func (snapshot) Release() {}
