package fsm

import (
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Stragglers
//
// Invariant: if a process may still run a job or hold a lock of a registration that has ended, Topology.Stragglers
// lists that registration, with every partition that contains a key of such a job.
//
// The commit that ends a registration adds the straggler, and only EndStraggler removes it. The entry names partitions
// and not their primaries, so it holds through further failovers, moves and the removal of the node.

// EndStraggler removes a topology.Straggler, which lets the successors of its jobs and locks start. The leader proposes
// it when the process has exited, or when its work has certainly ended; see package lease. The process proposes it
// itself if it learns of its failover sooner.
type EndStraggler struct {
	Node         string
	Registration uint64
}

func (c EndStraggler) apply(d *draft) Outcome {
	if !d.next.IsStraggler(c.Node, c.Registration) {
		return unchanged("the straggler has already ended")
	}
	var remaining []topology.Straggler
	for _, s := range d.next.Stragglers {
		if s.Node != c.Node || s.Registration != c.Registration {
			remaining = append(remaining, s)
		}
	}
	d.next.Stragglers = remaining
	return changed()
}

// recordStraggler adds the active node n to the stragglers, unless its failure leaves no work to wait for. Call it
// before the node loses its partitions.
func (d *draft) recordStraggler(n *topology.Node, reason topology.DownReason) {
	hasExited := reason == topology.DownCrash || reason == topology.DownStopped
	s := topology.Straggler{Node: n.ID, Process: n.Process(), Registration: n.StateIndex, RideThrough: n.RideThrough}
	delaysWork := slices.ContainsFunc(n.Workloads, func(w topology.Workload) bool { return s.Delays(w.Kind) })
	mayHaveLocks := n.HasTables
	if n.State != topology.NodeActive || hasExited || (!delaysWork && !mayHaveLocks) {
		return
	}
	for _, p := range d.next.Partitions {
		if delaysWork && p.Primary == n.ID {
			s.Partitions = append(s.Partitions, p.Index)
		}
	}
	d.next.Stragglers = append(slices.Clip(d.next.Stragglers), s)
}

// splitStragglers adds the children of each straggler's partitions. count is the partition count before the split.
func (d *draft) splitStragglers(count int) {
	d.next.Stragglers = slices.Clone(d.next.Stragglers)
	for i, s := range d.next.Stragglers {
		partitions := slices.Clone(s.Partitions)
		for _, parent := range s.Partitions {
			partitions = append(partitions, parent+count)
		}
		d.next.Stragglers[i].Partitions = partitions
	}
}

// checkStragglers verifies the form of Topology.Stragglers.
func checkStragglers(t *topology.Topology, report reportFunc) {
	for _, s := range t.Stragglers {
		isMissing := func(partition int) bool { return partition < 0 || partition >= len(t.Partitions) }
		switch {
		case s.Registration > t.Version:
			report("straggler %.80q has the future registration %d", s.Node, s.Registration)
		case s.RideThrough < 0 || s.RideThrough > topology.MaxRideThrough:
			report("straggler %.80q has the RideThrough %v", s.Node, s.RideThrough)
		case !slices.IsSorted(s.Partitions) || slices.ContainsFunc(s.Partitions, isMissing):
			report("straggler %.80q has unsorted or missing partitions", s.Node)
		}
	}
}
