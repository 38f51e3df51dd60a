package histories

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/topologytest"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// maxViolations is the number of invariant violations that a world keeps.
const maxViolations = 10

// takeViolations returns the violations so far, and forgets them.
func (w *world) takeViolations() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	err := errors.Join(w.violations...)
	w.violations = nil
	return err
}

// recordViolation makes the test fail when it ends. It keeps the first maxViolations.
func (w *world) recordViolation(err error) {
	w.tracef("invariant violated: %v", err)
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.violations) < maxViolations {
		w.violations = append(w.violations, err)
	}
}

// checkTopologies checks the invariants on each topology that a node publishes, until it stops.
func (w *world) checkTopologies(kit *clusterkit.ClusterKit) {
	last := &topology.Topology{}
	for kit.WaitVersion(context.Background(), last.Version+1) == nil {
		current := attach.Of(kit).Topology()
		w.traceVersion(kit.GetMyNodeID(), last, current)
		if err := fsm.Check(current); err != nil {
			w.recordViolation(fmt.Errorf("%s at version %d: %w", kit.GetMyNodeID(), current.Version, err))
		}
		if last.Bootstrapped() {
			if err := topologytest.CheckStep(last, current); err != nil {
				w.recordViolation(fmt.Errorf("%s from version %d to %d: %w",
					kit.GetMyNodeID(), last.Version, current.Version, err))
			}
		}
		for i, p := range current.Partitions {
			if p.Primary != "" {
				w.checkEpochOwner(partitionEpoch{i, p.Epoch}, owner{p.Primary, p.PrimaryIncarnation})
			}
		}
		for _, n := range current.Nodes {
			// A crash report revokes the lease immediately, so a false report would allow two primaries.
			isCrashed := n.State == topology.NodeDown && n.Reason == topology.DownCrash
			if isCrashed && w.shouldRun(nodeNumber(n.ID), n.Incarnation) {
				w.recordViolation(fmt.Errorf("%s is running but is reported as crashed", n.ID))
			}
		}
		last = current
		w.checkOwners()
	}
}

// partitionEpoch identifies one epoch of one partition.
type partitionEpoch struct {
	partition int
	epoch     uint64
}

// owner identifies the process that is the primary during an epoch.
type owner struct {
	node        string
	incarnation uint64
}

// checkEpochOwner checks that an epoch of a partition has the same primary on all nodes at all times.
func (w *world) checkEpochOwner(e partitionEpoch, o owner) {
	w.mu.Lock()
	before, known := w.owners[e]
	w.owners[e] = o
	w.mu.Unlock()
	if known && before != o {
		w.recordViolation(fmt.Errorf("partition %d has two primaries in epoch %d: %v and %v",
			e.partition, e.epoch, before, o))
	}
}

// checkOwners checks, at one instant of virtual time, that at most one node considers itself the
// primary of each partition. It checks each key too, because nodes can map a key to different
// partitions during a split.
func (w *world) checkOwners() {
	primaries := make(map[string]int, 2*clientKeys) // by partition ID or key
	claim := func(name string, i int) {
		if other, taken := primaries[name]; taken {
			w.recordViolation(fmt.Errorf("%s: %s and %s are both primary", name, nodeID(other), nodeID(i)))
		}
		primaries[name] = i
	}
	for _, i := range w.cluster.Running() {
		kit := w.cluster.Node(i)
		for _, p := range kit.Snapshot().Partitions {
			if kit.IsPrimary(p) {
				claim(p.ID, i)
			}
		}
		for _, key := range keyNames {
			if p, err := kit.GetPartition(key); err == nil && kit.IsPrimary(p) {
				claim(key, i)
			}
		}
	}
}

// verify stops the clients and waits for the cluster to settle. It then checks that every hook
// received the final assignments and that no acknowledged write was lost.
func (w *world) verify() {
	w.t.Helper()
	w.stopClients()
	time.Sleep(2 * writeTimeout) // let in-flight writes finish
	w.awaitSettled(10 * time.Minute)
	// Hooks are slow and may need retries, so poll.
	for deadline := time.Now().Add(hookDeliveryTimeout); w.checkHookAssignments() != nil; time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			w.must(w.checkHookAssignments())
		}
	}
	w.mu.Lock()
	acked := maps.Clone(w.acked)
	w.mu.Unlock()
	if len(acked) == 0 {
		w.t.Fatal("no write was acknowledged, so the history verifies nothing")
	}
	for key, rec := range acked {
		p, err := w.cluster.Node(w.anyNode()).GetPartition(key) // the partition may have split since the write
		w.must(err)
		primary := w.disks[nodeNumber(p.Primary)]
		primary.mu.Lock()
		stored := primary.replica(p.Index).keys[key]
		primary.mu.Unlock()
		if rec.newerThan(stored) {
			w.recordViolation(fmt.Errorf("%s was acknowledged at %v, but %s has %v", key, rec, p.Primary, stored))
		}
	}
}

// checkHookAssignments compares the last assignment that each hook applied with the topology.
func (w *world) checkHookAssignments() error {
	t := w.topology(w.anyNode())
	for _, i := range w.cluster.Running() {
		s := w.cluster.App(i)
		s.mu.Lock()
		applied := maps.Clone(s.applied)
		s.mu.Unlock()
		for _, p := range t.Partitions {
			want := t.Assignment(t.Node(nodeID(i)), p)
			last, known := applied[p.Index]
			wrongRole := (known && last.role != want.Role) || (!known && want.Role != topology.RoleNone)
			wrongEpoch := known && want.Epoch != 0 && last.epoch != want.Epoch
			if wrongRole || wrongEpoch {
				return fmt.Errorf("%s: last assignment applied by the hook of %s = %+v, want %+v",
					p.ID, nodeID(i), last, want)
			}
		}
	}
	return nil
}
