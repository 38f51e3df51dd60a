package rebalance

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/topology"
)

// board is the cluster as the placement engine sees it: nodes and partitions
// by number, with every move that is under way taken as done.
type board struct {
	nodes   []*topology.Node
	number  map[string]int32
	problem placement.Problem
}

// mayKeepReplicas reports whether a node is active and stays, or is down and expected back.
func mayKeepReplicas(in *Input, n *topology.Node) bool {
	if n.State == topology.NodeActive {
		return n.Staying()
	}
	after := healAfter(in, n)
	return after < 0 || !n.Draining() && in.age(downFact(n)) < after
}

// newBoard returns the board of the nodes that may keep replicas.
func newBoard(in *Input) *board {
	t := in.Topology
	b := &board{number: make(map[string]int32)}
	slow := slowNodes(in)
	for _, n := range t.Nodes {
		if !mayKeepReplicas(in, n) {
			continue
		}
		away := n.State != topology.NodeActive
		as, _ := in.lasting(n)
		b.number[n.ID] = int32(len(b.nodes)) //#nosec G115 -- at most topology.MaxNodes
		b.nodes = append(b.nodes, n)
		b.problem.Nodes = append(b.problem.Nodes, placement.Node{
			Key: n.ID, Zone: n.Zone, Weight: n.Weight, Cordoned: away || slow[n.ID] || !n.Eligible(),
			NoPrimary: away || !as.MayLead(),
		})
	}
	b.problem.ReplicationFactor = t.Config.ReplicationFactor
	b.problem.Replicas = make([][]int32, len(t.Partitions))
	b.problem.Primary = make([]int32, len(t.Partitions))
	for i, p := range t.Partitions {
		b.problem.Replicas[i], b.problem.Primary[i] = b.replicas(t, p, in.Settings.HealAfter >= 0 && urgent(t, p)), -1
		b.bar(p)
		if k, ok := b.number[p.Primary]; ok {
			b.problem.Primary[i] = k
		}
	}
	return b
}

// replicas returns the nodes that will hold the partition once its move is done.
// Those that are away keep what they have, unless the partition is urgent.
func (b *board) replicas(t *topology.Topology, p *topology.Partition, urgent bool) []int32 {
	out := make([]int32, 0, len(p.Replicas))
	for _, r := range p.Replicas {
		if urgent && !t.Active(r.Node) {
			continue
		}
		if !r.TakesWrites() || p.Move != nil && !p.Move.Role && r.Node == p.Move.From {
			continue
		}
		if k, ok := b.number[r.Node]; ok {
			out = append(out, k)
		}
	}
	return out
}

// urgent reports whether a partition lacks two live copies or more, and has a last
// one: it is healed at once, and not after HealAfter. Machines that are replaced
// one after the other would take all copies with them otherwise.
func urgent(t *topology.Topology, p *topology.Partition) bool {
	live := t.Live(p)
	return t.Pause == nil && p.Primary != "" && live == 1 && live <= t.Config.ReplicationFactor-2
}

// bar keeps a partition from nodes whose copy of it has failed for good.
func (b *board) bar(p *topology.Partition) {
	for _, r := range p.Replicas {
		k, ok := b.number[r.Node]
		if !ok || r.State != topology.ReplicaError {
			continue
		}
		if b.problem.Barred == nil {
			b.problem.Barred = make([][]int32, len(b.problem.Replicas))
		}
		b.problem.Barred[p.Index] = append(b.problem.Barred[p.Index], k)
	}
}

// ideal fills in the ring's ideal owner of each partition among the active nodes.
func (b *board) ideal(in *Input) {
	find := in.Ideal
	if find == nil {
		find = ring.Ideal
	}
	var ids []string
	for _, n := range b.nodes {
		if n.Eligible() {
			ids = append(ids, n.ID)
		}
	}
	if len(ids) == 0 {
		return
	}
	owners, err := find(len(b.problem.Replicas), ids)
	if err != nil {
		return // it breaks ties only
	}
	b.problem.Ideal = make([]int32, len(owners))
	for i, id := range owners {
		b.problem.Ideal[i] = b.number[id]
	}
}

// placements gives partitions without replicas their first ones. A cluster
// that was just founded waits for nothing: one node takes them all.
func placements(in *Input) []topology.Command {
	t := in.Topology
	if !slices.ContainsFunc(t.Partitions, t.Placeable) {
		return nil
	}
	b := newBoard(in)
	if !slices.ContainsFunc(b.nodes, (*topology.Node).Eligible) {
		return nil
	}
	b.ideal(in)
	placed := placement.Place(b.problem)
	var cmds []topology.Command
	for i, p := range t.Partitions {
		if !t.Placeable(p) || placed.Primary[i] < 0 {
			continue
		}
		primary := b.nodes[placed.Primary[i]].ID
		ids := []string{primary}
		for _, k := range placed.Replicas[i] {
			if id := b.nodes[k].ID; id != primary {
				ids = append(ids, id)
			}
		}
		cmds = append(cmds, topology.Place{Partition: i, Replicas: ids})
	}
	return cmds
}

// newMoves starts moves toward the target: roles off nodes that are to lead
// nothing, healing, draining, then the balance of replicas, then that of roles,
// which follow the replicas. With nothing left to do it ends the rebalance.
func newMoves(in *Input, out *Output) []topology.Command {
	cmds := handOvers(in, out)
	pause := in.Topology.Pause
	if pause != nil && pause.Reason != topology.PauseMassFailure {
		return cmds
	}
	wait := joining(in)
	out.deadline(wait)
	if len(cmds) > 0 ||
		wait > 0 && (pause != nil || !slices.ContainsFunc(in.Topology.Nodes, (*topology.Node).Draining)) {
		return cmds
	}
	for _, n := range in.Topology.Nodes {
		if after := healAfter(in, n); n.State == topology.NodeDown && after > 0 {
			out.deadline(after - in.age(downFact(n)))
		}
	}
	b := newBoard(in)
	if !slices.ContainsFunc(b.nodes, (*topology.Node).Staying) {
		return nil
	}
	b.ideal(in)
	target := placement.Replicas(b.problem)
	out.Conflicts = target.Conflicts
	s := newSchedule(in, b, target.Replicas)
	switch {
	case pause != nil: // a mass failure: what may be back in a moment is not copied, but a last copy is
		s.heal(1)
	case wait > 0: // what leaves has to be copied in any case, whoever else joins
		s.drain()
	case s.heal(in.Topology.Config.ReplicationFactor) || s.drain() || s.balance():
	case s.all.copying > 0 || slices.ContainsFunc(in.Topology.Partitions, moving):
		// Roles wait: one that moves now could have to move again.
	default:
		if s.roles(); len(s.cmds) == 0 {
			return ended(in.Topology)
		}
	}
	return s.cmds
}

func moving(p *topology.Partition) bool { return p.Move != nil }

// ended closes the record of a rebalance that has nothing left to do.
func ended(t *topology.Topology) []topology.Command {
	if t.Rebalance == nil || t.Rebalance.Done {
		return nil
	}
	return []topology.Command{topology.EndRebalance{Session: t.Rebalance.Session}}
}

// joining returns how long to wait for further nodes to join before replicas
// move to new ones; 0 when none is new, the waiting is over, or it is skipped.
func joining(in *Input) time.Duration {
	var ages []time.Duration
	for f := range in.Memory {
		if f.Kind == factNew {
			ages = append(ages, in.age(f))
		}
	}
	if len(ages) == 0 || in.AtOnce {
		return 0
	}
	return max(0, min(joinQuiet-slices.Min(ages), joinMax-slices.Max(ages)))
}
