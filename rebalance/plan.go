package rebalance

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// Plan returns the commands to commit now. It is pure, total and
// deterministic; planning again after its commands were applied, with nothing
// else changed, comes to rest.
func Plan(in Input) Output {
	in.limits, in.Settings = in.throttle(), in.Settings.WithDefaults()
	var out Output
	if !in.Topology.Founded() {
		return out
	}
	if out.Commands = append(failures(&in, &out), returns(&in, &out)...); len(out.Commands) > 0 {
		return out
	}
	if out.Commands = placements(&in); len(out.Commands) > 0 {
		return out
	}
	if out.Commands = housekeeping(&in, &out); len(out.Commands) > 0 {
		return out
	}
	out.Commands = append(underWay(&in, &out), newMoves(&in, &out)...)
	return out
}

// heardWithin is when to look again while a silence waits for word of another node: that
// it has been heard wakes nobody.
const heardWithin = 20 * time.Millisecond

// failures ends the incarnations that died, all in one command: what matters is
// who was left to serve, and not who was noticed first. A crash that was
// witnessed and a farewell are acted upon at once. A silence and a restart wait
// until it is known of every other node whether it lives, which takes no longer
// than a lease: after a power cut the dead would be promoted otherwise, in the
// place of those that return.
func failures(in *Input, out *Output) []topology.Command {
	var over []topology.FailNode
	unsure := false
	known := indexMembers(in.Members)
	for _, n := range in.Topology.Nodes {
		m := known[n.UUID]
		if n.State != topology.NodeActive || n.UUID == in.Self && m.Incarnation <= n.Incarnation {
			continue
		}
		reason, dead := verdict(in, n, m, out)
		if dead {
			over = append(over, topology.FailNode{
				Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: reason,
			})
		}
		unsure = unsure || !dead && !in.Leases[n.Run()].Renewing
	}
	waits := func(f topology.FailNode) bool {
		return f.Reason == topology.DownSilence || f.Reason == topology.DownRestarted
	}
	if unsure && slices.ContainsFunc(over, waits) {
		over = slices.DeleteFunc(over, waits)
		out.deadline(heardWithin)
	}
	if len(over) == 0 {
		return nil
	}
	return []topology.Command{topology.FailNodes{Nodes: over}}
}

// returns has partitions served by the newest copy that is back, when others that
// were in-sync have had their time to return, too.
func returns(in *Input, out *Output) []topology.Command {
	var cmds []topology.Command
	for i, p := range in.Topology.Partitions {
		if p.Primary != "" {
			continue
		}
		if node := fresh(in, p, out); node != "" {
			cmds = append(cmds, topology.PromoteReplica{Partition: i, Version: p.Version, Node: node})
			continue
		}
		for _, r := range p.Replicas {
			n := in.Topology.Node(r.Node)
			if r.State != topology.ReplicaInSync || n.State != topology.NodeActive {
				continue
			}
			if in.due(activeFact(n), returnWithin, out) {
				cmds = append(cmds, topology.PromoteReplica{Partition: i, Version: p.Version})
				break
			}
		}
	}
	return cmds
}

// fresh returns the node on which an offline partition begins anew, since its data
// died with the processes that held it; "" when it does not. It is the one that
// has been copying for longest. A process that was only cut off has its time to
// return.
func fresh(in *Input, p *topology.Partition, out *Output) string {
	best := topology.Replica{}
	for _, r := range p.Replicas {
		n := in.Topology.Node(r.Node)
		switch {
		case r.State == topology.ReplicaInSync && (n.State == topology.NodeActive || !n.Volatile):
			return ""
		case r.State == topology.ReplicaInSync:
			if !in.due(downFact(n), returnWithin, out) {
				return ""
			}
		case n.State == topology.NodeActive && n.Volatile && (best.Node == "" || r.Session < best.Session):
			best = r
		}
	}
	return best.Node
}

// verdict says whether an active node's incarnation is over. Its farewell and the
// word of its kernel are final. Nothing else is: the node's lease must have ended,
// by which time it serves nothing any more, whatever became of it. A higher
// incarnation proves nothing of this one: its disk may have been copied. A node
// that gossip does not hear and that renews its lease is left alone: only UDP is
// broken. One that gossip hears and that has no lease any more is of no use, and is
// replaced.
func verdict(in *Input, n *topology.Node, m topology.Member, out *Output) (topology.DownReason, bool) {
	lease, heard, reason := in.Leases[n.Run()], false, topology.DownSilence
	switch {
	case m.Incarnation != n.Incarnation && m.Gone == n.Incarnation:
		return topology.DownRestarted, true
	case m.Incarnation > n.Incarnation:
		heard, reason = true, topology.DownRestarted
	case m.Incarnation < n.Incarnation: // gossip knows nothing of this incarnation: it may still be on its way
	case m.State == topology.MemberLeft:
		return topology.DownStopped, true
	case m.State != topology.MemberDead:
		heard = true
	case m.Evidence == topology.EvidenceCrash:
		return topology.DownCrash, true
	}
	switch {
	case lease.Ended:
		return reason, true
	case !heard && lease.Renewing:
		out.Unheard = append(out.Unheard, n)
	case !lease.Renewing:
		out.deadline(lease.Left)
	}
	return "", false
}

// underWay settles the moves that every node has applied, and aborts those
// that have lost their purpose or their time.
func underWay(in *Input, out *Output) []topology.Command {
	var cmds []topology.Command
	for i, p := range in.Topology.Partitions {
		m := p.Move
		if m == nil {
			continue
		}
		switch m.Stage {
		case topology.StagePrepare:
			if pointless(in.Topology, p) {
				cmds = append(cmds, topology.MoveAbort{Partition: i, Session: m.Session})
			}
		case topology.StageRevoke:
			within := revokeTimeout
			if m.Splits() {
				within = splitTimeout
			}
			// A primary that has drained waits for others, whose time it is.
			if !m.Drained && in.due(stageFact(p), within, out) {
				cmds = append(cmds, topology.MoveAbort{Partition: i, Session: m.Session})
			}
		case topology.StageSettle:
			from := p.Replica(m.From)
			if p.Primary == "" {
				continue // the source may hold the only copy: the topology keeps it
			}
			if from != nil && from.Session <= in.Applied || in.due(stageFact(p), settleTimeout, out) {
				cmds = append(cmds, topology.MoveSettle{Partition: i, Session: m.Session})
			} else {
				out.Unsettled = true
			}
		}
	}
	return cmds
}

// pointless reports whether a move that still copies has lost its purpose: the
// node that was to be replaced came back with its data; the one that was being
// drained stays after all; the target is to hold nothing itself; or there are
// enough replicas without it, since the replication factor is lower by now.
func pointless(t *topology.Topology, p *topology.Partition) bool {
	m := p.Move
	from, to := t.Node(m.From), t.Node(m.To)
	if to != nil && !to.Staying() {
		return true
	}
	if from == nil {
		return m.From == "" && t.Live(p) >= t.Config.ReplicationFactor
	}
	switch m.Reason {
	case topology.ReasonHeal:
		return from.State == topology.NodeActive
	case topology.ReasonDrain:
		return from.Staying()
	}
	return false
}
