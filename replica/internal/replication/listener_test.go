package replication_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// recorder is a Listener that checks the contract of each event, in all tests of the package. It records the events
// except those of sleep, PrimaryProgressed, AwaitsOwnLog and RoomFreed, which the node may repeat at any time.
type recorder struct {
	t        testing.TB
	events   []string
	replicas map[int]*recordedReplica
	// onOpened, if set, runs in PrimaryOpened.
	onOpened func()
}

// recordedReplica is what the events have said about a replica.
type recordedReplica struct {
	partition *replication.Partition
	applied   uint64
	// primary is set from PrimaryStarted to PrimaryStopped.
	primary *replication.Primary
	gaveUp  bool
}

func (r *recorder) record(event string, args ...any) {
	r.events = append(r.events, fmt.Sprintf(event, args...))
}

func (r *recorder) require(holds bool, rule string) {
	r.t.Helper()
	if !holds {
		r.t.Fatalf("broken rule: %s; the events were %q", rule, r.events)
	}
}

func (r *recorder) replica(p *replication.Partition) *recordedReplica {
	known := r.replicas[p.Index()]
	r.require(known != nil && known.partition == p, "events lie between ReplicaAdded and ReplicaRemoved")
	return known
}

func (r *recorder) primary(p *replication.Partition) *recordedReplica {
	known := r.replica(p)
	r.require(known.primary != nil && known.primary == p.Primary(), "a primary's events lie within its role")
	return known
}

func (r *recorder) ReplicaAdded(p, parent *replication.Partition) {
	r.require(r.replicas[p.Index()] == nil, "a partition has one replica at a time")
	r.replicas[p.Index()] = &recordedReplica{partition: p, applied: p.Applied().Index}
	if parent == nil {
		r.record("ReplicaAdded %d", p.Index())
		return
	}
	r.require(p.Log().Base() == parent.Log().Base() && p.Log().Last() == parent.Log().Last(), "a child copies the log")
	r.record("ReplicaAdded %d from %d", p.Index(), parent.Index())
}

func (r *recorder) ReplicaRemoved(p *replication.Partition) {
	r.require(r.replica(p).primary == nil, "the role ends before the replica")
	delete(r.replicas, p.Index())
	r.record("ReplicaRemoved %d", p.Index())
}

func (r *recorder) EntriesApplied(p *replication.Partition, entries []replog.Entry, before format.AppliedState) {
	known := r.replica(p)
	r.require(before.Index == known.applied && entries[0].Index == before.Index+1, "each entry is reported once")
	r.require(*p.Applied() == before.After(entries), "the entries lead from before to Applied")
	known.applied = p.Applied().Index
	r.record("EntriesApplied %d through %d", p.Index(), known.applied)
}

func (r *recorder) DataReplaced(p *replication.Partition) {
	r.replica(p)
	r.record("DataReplaced %d", p.Index())
}

func (r *recorder) Trimming(p *replication.Partition, through uint64) {
	r.require(p.Log().Base().Index < through, "the log still has the entries that it is trimming")
	r.require(through <= r.replica(p).applied, "only applied entries are trimmed")
	r.record("Trimming %d through %d", p.Index(), through)
}

func (r *recorder) LogRestarted(p *replication.Partition) {
	r.require(p.Log().Base() == p.Applied().Position, "the log restarts at the position of the snapshot")
	r.replica(p).applied = p.Applied().Index
	r.record("LogRestarted %d at %d", p.Index(), p.Applied().Index)
}

func (r *recorder) LogsResized()     { r.record("LogsResized") }
func (*recorder) RoomFreed()         {}
func (r *recorder) TopologyApplied() { r.record("TopologyApplied") }

func (r *recorder) PrimaryStarted(p *replication.Partition) {
	known := r.replica(p)
	r.require(known.primary == nil && !p.Primary().IsOpen(), "a role starts closed, after the previous one has ended")
	known.primary, known.gaveUp = p.Primary(), false
	r.record("PrimaryStarted %d in epoch %d", p.Index(), p.Primary().Epoch())
}

func (r *recorder) PrimaryOpened(p *replication.Partition) {
	r.require(r.primary(p).applied >= p.Primary().Mark() && p.IsOpenPrimary(), "a primary opens after its mark")
	r.record("PrimaryOpened %d", p.Index())
	if r.onOpened != nil {
		r.onOpened()
	}
}

func (r *recorder) PrimaryProgressed(p *replication.Partition) { r.primary(p) }

func (r *recorder) TrySleep(p *replication.Partition) bool {
	r.require(r.primary(p).applied == p.LastIndex(), "only a primary that has applied its log may sleep")
	return true
}

func (r *recorder) PrimaryWoke(p *replication.Partition) { r.primary(p) }

func (r *recorder) AwaitsOwnLog(p *replication.Partition) bool {
	r.primary(p)
	return false
}

func (r *recorder) SnapshotSent(p *replication.Partition) {
	r.primary(p)
	r.record("SnapshotSent %d", p.Index())
}

func (r *recorder) PrimaryTransferring(p *replication.Partition) {
	r.primary(p)
	r.require(!p.Primary().IsRevoked(), "a primary learns of a transfer while it may still propose")
}

func (r *recorder) PrimaryGaveUp(p *replication.Partition) {
	r.primary(p).gaveUp = true
	r.record("PrimaryGaveUp %d", p.Index())
}

func (r *recorder) PrimaryStopped(p *replication.Partition) {
	known := r.primary(p)
	r.require(known.gaveUp, "PrimaryStopped follows PrimaryGaveUp")
	known.primary = nil
	r.record("PrimaryStopped %d", p.Index())
}

// wantEvents checks the events since its last call.
func (n *node) wantEvents(want ...string) {
	n.t.Helper()
	if got := n.listener.events; !slices.Equal(got, want) {
		n.t.Fatalf("node %s has heard\n%q, want\n%q", n.Config().NodeID, got, want)
	}
	n.listener.events = nil
}

// sendSnapshot transfers and installs the one snapshot that the primary has asked for.
func sendSnapshot(primary, learner *node) {
	outgoing := primary.snapshots[0]
	incoming, err := replication.NewIncomingSnapshot(outgoing.AppendTo(nil))
	learner.must(err)
	for key, value := range primary.Store {
		if outgoing.Span.Contains([]byte(key)) {
			learner.must(incoming.Observe([]byte(key), value))
			learner.Store.Set([]byte(key), value)
		}
	}
	if !learner.OfferSnapshot(incoming) {
		learner.t.Fatal("the learner refuses the snapshot")
	}
	learner.SnapshotInstalled(learner.TakeEffects().Installs[0])
	primary.SnapshotSent(outgoing)
}

func TestListener_HearsTheLifeOfAPartitionInOrder(t *testing.T) {
	// A primary starts, and opens when it has applied its epoch mark.
	a := newNode(t, "a", enginetest.Topology("a"))
	a.wantEvents("LogsResized", "ReplicaAdded 0", "PrimaryStarted 0 in epoch 1", "TopologyApplied",
		"EntriesApplied 0 through 1", "PrimaryOpened 0")

	// The log keeps 1 MiB, so the second write makes the node trim it.
	a.write(putEntry(600 << 10))
	a.write(putEntry(600 << 10))
	a.wantEvents("EntriesApplied 0 through 2", "EntriesApplied 0 through 3", "Trimming 0 through 1", "LogsResized")

	// A learner therefore needs a snapshot.
	cluster := enginetest.Topology("a", "b")
	cluster.Version = 2
	cluster.Partitions[0].Replicas[1].State = topology.ReplicaLearner
	a.must(a.SetTopology(cluster))
	b := newNode(t, "b", cluster)
	exchange(a, b)
	sendSnapshot(a, b)
	a.wantEvents("TopologyApplied", "SnapshotSent 0")
	b.wantEvents("LogsResized", "ReplicaAdded 0", "TopologyApplied", "DataReplaced 0", "LogRestarted 0 at 3")

	// A split ends the role, and starts one in each child. The two logs together are too large again.
	cluster = enginetest.Topology("a")
	cluster.Version = 3
	cluster.Partitions[0].Epoch = 2
	cluster.Partitions = append(cluster.Partitions, cluster.Partitions[0])
	a.must(a.SetTopology(cluster))
	a.wantEvents("PrimaryGaveUp 0", "PrimaryStopped 0")
	a.must(a.settle())
	a.wantEvents("DataReplaced 0", "ReplicaAdded 1 from 0", "LogsResized",
		"PrimaryStarted 0 in epoch 2", "PrimaryStarted 1 in epoch 2", "TopologyApplied",
		"EntriesApplied 0 through 4", "PrimaryOpened 0", "EntriesApplied 1 through 4", "PrimaryOpened 1",
		"Trimming 1 through 2", "Trimming 1 through 3", "Trimming 0 through 2", "LogsResized")

	// The node loses the second child. The replica is removed only after the driver has deleted its keys.
	without := *cluster
	without.Version = 4
	without.Partitions = []*topology.Partition{cluster.Partitions[0], {Epoch: 3}}
	a.must(a.SetTopology(&without))
	a.wantEvents("PrimaryGaveUp 1", "PrimaryStopped 1", "DataReplaced 1", "TopologyApplied")
	drop := a.TakeEffects().Drops[0]
	a.SpanDeleted(drop)
	a.wantEvents()
	a.Dropped(drop)
	a.wantEvents("ReplicaRemoved 1")

	a.Stop()
	a.wantEvents("PrimaryGaveUp 0", "PrimaryStopped 0")
}
