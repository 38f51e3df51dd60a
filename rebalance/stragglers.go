package rebalance

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// stragglerWait returns how long after the end of a lease its holder has certainly canceled its jobs and locks. It
// adds 2 % for the drift of two clocks, and the margin in which the canceled work can return. Neither depends on the
// duration of the lease.
func stragglerWait(s topology.Straggler) time.Duration {
	return s.MaxWorkTime() + s.MaxWorkTime()/50 + topology.StopMargin
}

func stragglerFact(s topology.Straggler) fact {
	return fact{Kind: factStraggler, Incarnation: s.Process, Session: s.Registration}
}

// planStragglerEnds ends each straggler whose process has exited, or whose work has certainly ended.
//
// The leader need not know when the lease ended. That was before the commit which added the straggler, and so before
// any leader first saw it. A new leader therefore starts the wait again, which is always safe.
func planStragglerEnds(in *Input, out *Output) []fsm.Command {
	if len(in.Topology.Stragglers) == 0 {
		return nil
	}
	members := indexMembers(in.Members)
	var cmds []fsm.Command
	for _, s := range in.Topology.Stragglers {
		hasExited := members[s.Process.UUID].LastExited == s.Process.Number
		if hasExited || in.isOnlyNode(s.Process.UUID) || in.hasHeldFor(stragglerFact(s), stragglerWait(s), out) {
			cmds = append(cmds, fsm.EndStraggler{Node: s.Node, Registration: s.Registration})
		}
	}
	return cmds
}
