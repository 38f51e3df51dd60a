package rebalance

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// When healing starts
//
// A node that is down has a minute to return, because catching up is cheaper than a copy. Until then its partitions
// lack a replica. The wait gains nothing if the node must copy all its partitions again anyway. Unless the user has set
// HealAfter, the planner starts to replace such a node 2 s after its failure. Everything else still waits for the
// minute.
//
// Suppose that such a node crashes every 20 s. Its replicas would move away and back forever. After its third crash
// they therefore only move away: healing starts immediately, continues when the node returns, and the node gets no new
// replicas. That ends when it has run for a minute, and takes longer each time that it crashes after such a wait.
// A suspension for flapping cannot do this, because it counts network cuts, misses slower loops and ends with the
// DataDir. If the cluster cannot spare the node, it goes back to waiting a minute instead.

const (
	// earlyHealDelay lets a supervisor restart the process, and lets the leader see all of a mass failure.
	earlyHealDelay = 2 * time.Second
	// crashLoopGap is the longest time between two failures of one crash loop.
	crashLoopGap = time.Hour
)

// timeToReturn returns how long the cluster expects a down node back. A negative value means forever.
func timeToReturn(in *Input, n *topology.Node) time.Duration {
	if in.Settings.HealAfter < 0 {
		return in.Settings.HealAfter
	}
	return max(in.Settings.HealAfter, n.RestartTTL)
}

// healDelay returns how long after n went down other nodes start to copy its replicas. A negative value means never.
func healDelay(in *Input, n *topology.Node) time.Duration {
	// The first nodes that return from a mass failure end the pause, and the others are likely to follow.
	wasPaused := in.Topology.Pause != nil || n.StateIndex < in.Topology.ResumedAt
	switch {
	case !in.mayHealEarly || !copiesAllOnReturn(n) || isPlannedStop(n) || wasPaused:
		return timeToReturn(in, n)
	case in.crashLooping[n.ID] > 0 && in.excluded[n.ID] == 0:
		return timeToReturn(in, n)
	case in.excluded[n.ID] > 0 && n.Reason != topology.DownSilence: // A short cut is no reason to empty a node.
		return 0
	}
	return earlyHealDelay
}

// copiesAllOnReturn reports whether a restart of n costs as much as its replacement: its data is volatile, or its only
// store is OnPartitionChange, which cannot tell a replica that catches up from a new one.
func copiesAllOnReturn(n *topology.Node) bool {
	return n.Storage == topology.StorageVolatile || hasOnlyChangeHook(n)
}

// hasOnlyChangeHook reports whether OnPartitionChange is the only store of n.
func hasOnlyChangeHook(n *topology.Node) bool {
	return n.Hooks == topology.HookPartitionChange && !n.HasTables
}

// isPlannedStop reports whether n is down after a graceful stop or an announced restart.
func isPlannedStop(n *topology.Node) bool {
	return n.State == topology.NodeDown && (n.Reason == topology.DownStopped || n.RestartTTL != 0)
}

// isExpectedBack reports whether n is down, and its timeToReturn has not passed.
func (in *Input) isExpectedBack(n *topology.Node) bool {
	return n.State == topology.NodeDown && !n.Draining() && in.age(downFact(n)) < timeToReturn(in, n)
}

// failureFact returns the factFailure of a node that has just failed.
func failureFact(n *topology.Node) fact {
	if n.State == topology.NodeActive { // Its process or its store has already been replaced.
		return fact{Kind: factFailure, Label: n.ID}
	}
	return fact{Kind: factFailure, Label: n.ID, Incarnation: n.Process()}
}

// countCrashes resolves the failures of the nodes that have returned. If the same process returns, it was only cut off.
func countCrashes(m Memory, t *topology.Topology, now time.Duration) {
	for failure, failedAt := range m {
		if failure.Kind != factFailure || !t.Active(failure.Label) {
			continue
		}
		delete(m, failure)
		if t.Node(failure.Label).Process() == failure.Incarnation {
			continue
		}
		next := fact{Kind: factCrashes, Label: failure.Label, Session: 1}
		for f, returnedAt := range m {
			if f.Kind == factCrashes && f.Label == next.Label {
				delete(m, f)
				next.Session, next.Duration = f.Session+1, f.Duration
				if next.Session >= flapThreshold && failedAt-returnedAt >= f.Duration {
					next.Duration = min(max(flapWindow, relapseFactor*f.Duration), crashLoopGap)
				}
			}
		}
		m[next] = now
	}
}

// findCrashLoops returns the IDs of the nodes that keep crashing, and how much longer each has to run.
func findCrashLoops(in *Input, out *Output) map[string]time.Duration {
	waits := make(map[string]time.Duration)
	for f := range in.Memory {
		if f.Kind != factCrashes || f.Duration == 0 || !in.mayHealEarly {
			continue
		}
		if n := in.Topology.Node(f.Label); n != nil && n.State == topology.NodeDown {
			waits[n.ID] = f.Duration
		} else if n != nil && !in.hasHeldFor(f, f.Duration, out) {
			waits[n.ID] = f.Duration - in.age(f)
		}
	}
	return waits
}

// planExclusions copies in.excluded to the topology, where the health of every node can show it.
func planExclusions(in *Input) (cmds []fsm.Command) {
	for _, n := range in.Topology.Nodes {
		if wait := in.excluded[n.ID]; n.State == topology.NodeActive && (wait > 0) != (n.ExcludedUntil != 0) {
			cmds = append(cmds, fsm.SetExclusion{Node: n.ID, Incarnation: n.Incarnation, Wait: wait})
		}
	}
	return cmds
}

// canSpareNodes reports whether the other nodes can take all replicas of the given ones. They must suffice for the
// replication factor and its zones, and be at least two thirds of the nodes, so that their data grows by at most half.
func canSpareNodes(t *topology.Topology, nodeIDs map[string]time.Duration) bool {
	others, otherZones, allZones := 0, make(map[string]bool), make(map[string]bool)
	for _, n := range t.Nodes {
		switch {
		case nodeIDs[n.ID] > 0:
			allZones[n.Zone] = true
		case n.CanTakeReplicas() && n.Stays():
			others++
			otherZones[n.Zone], allZones[n.Zone] = true, true
		}
	}
	replicas := t.Config.ReplicationFactor
	return others >= max(replicas, 2*len(nodeIDs)) && len(otherZones) >= min(replicas, len(allZones))
}
