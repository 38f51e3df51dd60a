package machine

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/verdict"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
)

const (
	// firstReplicaTimeout is how long a new node expects a replica on which it can prove its build.
	firstReplicaTimeout = 30 * time.Second
	// probationTime is how long a starting node must run without a fault, if the log no longer has the command at which
	// it has failed.
	probationTime = 90 * time.Second
)

// ReadyObstacle returns why a starting node is not ready, or "".
//
// Suppose that a rollout has restarted node-3, whose new build cannot open its state. The machine still works on
// node-1, so node-3 is not ready, and the rollout stops. If the machine had stopped on all nodes, node-3 would be
// ready, because its tables work, and because the fix must reach the other nodes.
func (m *Manager) ReadyObstacle() string {
	t, self := m.host.Topology(), m.host.ID()
	for _, record := range t.Tables {
		if m.config.Declared[record.Name] == nil {
			continue
		}
		if n := t.Node(self); n != nil && n.Newcomer && time.Since(m.started) < firstReplicaTimeout {
			return fmt.Sprintf("the node waits for its first replicas of the state machine %q", record.Name)
		}
		for _, p := range t.Partitions {
			own := p.Replica(self)
			if own == nil || !own.TakesWrites() || own.HasBadData() || p.Primary == "" {
				continue // The log may wait for other nodes, which must not block this one.
			}
			r := m.replicaOf(record, p.Index)
			if r == nil {
				return fmt.Sprintf("the state machine %q of %s has not started", record.Name, p.ID)
			}
			if obstacle := r.readyObstacle(t, p, own); obstacle != "" {
				return fmt.Sprintf("the state machine %q of %s %s", record.Name, p.ID, obstacle)
			}
		}
	}
	return ""
}

// readyObstacle leaves out the application's error, because anyone may ask whether a node is ready.
func (r *replica) readyObstacle(t *topology.Topology, p *topology.Partition, own *topology.Replica) string {
	health, _ := r.health(p, own)
	worksElsewhere := r.worksElsewhere(t)
	r.mu.Lock()
	defer r.mu.Unlock()
	f := cmp.Or(r.faultLocked(), r.comparer.faultLocked())
	hasFault := f != nil
	isPreparing := r.phase == PhaseOpening || r.phase == PhaseMigrating ||
		(r.phase == PhaseCopying && r.copier.failures.unoffered < conclusiveCopies)
	canCatchUp := own.State == topology.ReplicaInSync && p.InSync() >= t.MinInSyncReplicas(p)
	switch {
	case hasFault && errors.Is(f.cause, errContradicted) && r.worksOnAnyOtherNode(t):
		return `has a wrong checksum: see "clusterkit status", and roll back or fix the build`
	case worksElsewhere && hasFault:
		return `has stopped, and works on another node: see "clusterkit status", and roll back or fix the build`
	case worksElsewhere && time.Since(r.bypassedAt) < probationTime:
		return "has passed a failing command only through a copy: see the node's log, and roll back or fix the build"
	case !hasFault && r.hasStandingLocked(verdict.Pending) && r.phase != PhaseCopying:
		return awaitsComparison
	case !hasFault && isPreparing, worksElsewhere && canCatchUp && health != server.MachinesSound:
		return "has not caught up with its log"
	}
	return ""
}

// worksElsewhere reports whether the machine has a running replica on another node that has not stopped.
func (r *replica) worksElsewhere(t *topology.Topology) bool {
	return r.hasPeer(t, func(peer *topology.Replica) bool {
		// The mark may be that of another machine.
		return !peer.MachineStopped ||
			!t.Node(peer.Node).HasMachineProblem(r.machine.record.Name, topology.ProblemMachineStopped)
	})
}

// worksOnAnyOtherNode is worksElsewhere for all partitions, so that a rollout also halts with one replica of each.
func (r *replica) worksOnAnyOtherNode(t *topology.Topology) bool {
	return slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool {
		return p.Primary != r.manager.host.ID() && t.Active(p.Primary) &&
			!t.Node(p.Primary).HasMachineProblem(r.machine.record.Name, topology.ProblemMachineStopped)
	})
}

// hasPeer reports whether another running node declares the machine, and has an in-sync replica that matches.
func (r *replica) hasPeer(t *topology.Topology, matches func(*topology.Replica) bool) bool {
	return slices.ContainsFunc(r.partitionIn(t).Replicas, func(peer topology.Replica) bool {
		return peer.Node != r.manager.host.ID() && peer.State == topology.ReplicaInSync && t.Active(peer.Node) &&
			slices.Contains(t.Node(peer.Node).Tables, r.machine.record.Name) && matches(&peer)
	})
}
