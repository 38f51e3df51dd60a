package rebalance

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// When healing starts
//
// A node that is down has a minute to return, because catching up is cheaper than a copy. That gains nothing if the
// node must copy all its partitions again anyway. Unless the user has set HealAfter, the planner starts to replace
// such a node 2 s after its failure. Everything else still waits for the minute.
//
// Suppose that such a node crashes every 20 s. Its replicas would move away and back forever. From its third failure
// on, they therefore only move away: healing starts immediately, continues when the node returns, and the node gets
// no new replicas. That ends when it has run for twice as long as between any two of those failures, within the
// limits of flapWindow and crashLoopGap. A suspension for flapping cannot do this, because it misses slower loops and
// ends with the DataDir. If the cluster cannot spare the node, it goes back to waiting a minute instead.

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
	case in.crashLooping[n.ID] && !in.excluded[n.ID]:
		return timeToReturn(in, n)
	case in.excluded[n.ID] && n.Reason != topology.DownSilence: // A short cut is no reason to empty a node.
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

// countFailure updates the factFailures of a node that has failed after running for the given time.
func countFailure(m Memory, nodeID string, uptime, now time.Duration) {
	next := fact{Kind: factFailures, Label: nodeID, Session: 1}
	for f := range m {
		if f.Kind == factFailures && f.Label == nodeID {
			next.Session, next.Duration = f.Session+1, max(f.Duration, uptime)
			delete(m, f)
		}
	}
	m[next] = now
}

// findCrashLoops returns the IDs of the nodes that keep failing.
func findCrashLoops(in *Input, out *Output) map[string]bool {
	looping := make(map[string]bool)
	for f := range in.Memory {
		if f.Kind != factFailures || f.Session < flapThreshold || !in.mayHealEarly {
			continue
		}
		n := in.Topology.Node(f.Label)
		if n != nil && !in.hasHeldFor(activeFact(n), min(max(flapWindow, 2*f.Duration), crashLoopGap), out) {
			looping[n.ID] = true
		}
	}
	return looping
}

// canSpareNodes reports whether the other nodes can take all replicas of the given ones. They must suffice for the
// replication factor and its zones, and be at least two thirds of the nodes, so that their data grows by at most half.
func canSpareNodes(t *topology.Topology, nodeIDs map[string]bool) bool {
	others, otherZones, allZones := 0, make(map[string]bool), make(map[string]bool)
	for _, n := range t.Nodes {
		switch {
		case nodeIDs[n.ID]:
			allZones[n.Zone] = true
		case n.CanTakeReplicas() && n.Stays():
			others++
			otherZones[n.Zone], allZones[n.Zone] = true, true
		}
	}
	replicas := t.Config.ReplicationFactor
	return others >= max(replicas, 2*len(nodeIDs)) && len(otherZones) >= min(replicas, len(allZones))
}
