package rebalance

import (
	"fmt"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// massWindow and massShare say what a mass failure is: more than a third
	// of the nodes lost within half a minute. Copying what they held would load
	// the rest, and most often a switch or a power line brings them back.
	massWindow = 30 * time.Second
	massShare  = 3
	// massLeast is the fewest lost nodes, massCluster the smallest cluster: the
	// loss of one of three is ordinary.
	massLeast   = 2
	massCluster = 4
	// massPause is how long nobody copies what was lost at once, but for
	// partitions with a single copy left: those heal as after any other loss.
	massPause = 10 * time.Minute
)

// housekeeping returns the commands that move nothing: marks, pauses, records.
func housekeeping(in *Input, out *Output) []topology.Command {
	cmds := flaps(in, out)
	if in.Adopt != (topology.Settings{}) {
		cmds = append(cmds, topology.Configure{Settings: in.Adopt})
	}
	cmds = append(cmds, everybodyLeaves(in)...)
	cmds = append(cmds, restarts(in, out)...)
	cmds = append(cmds, pauses(in, out)...)
	cmds = append(cmds, copies(in, out)...)
	return append(cmds, removals(in, out)...)
}

// everybodyLeaves calls the orders to leave off when no other node is left that
// could take anything over: it is the cluster that is stopped, and a node that
// joins later would inherit everything.
func everybodyLeaves(in *Input) []topology.Command {
	var cmds []topology.Command
	for _, n := range in.Topology.Nodes {
		switch n.Intent {
		case topology.IntentLeave:
			cmds = append(cmds, topology.SetIntent{Node: n.ID, UUID: n.UUID})
		case topology.IntentDrain:
		default:
			return nil
		}
	}
	return cmds
}

// restarts ends announcements that nothing came of.
func restarts(in *Input, out *Output) []topology.Command {
	var cmds []topology.Command
	for _, n := range in.Topology.Nodes {
		if n.State == topology.NodeActive && n.Restart != 0 && in.due(restartFact(n), n.Restart, out) {
			cmds = append(cmds, topology.ExpectRestart{Node: n.ID, UUID: n.UUID})
		}
	}
	return cmds
}

// restartFact names an announcement. One that is made anew with another time is
// another: it counts from the beginning.
func restartFact(n *topology.Node) fact {
	//#nosec G115 -- only compared with itself: no bit is lost
	return fact{Kind: factRestart, Incarnation: n.Run(), Session: uint64(n.Restart)}
}

// losses counts the nodes that are active or lost, and those that were lost
// together, a moment ago; lost are all that are lost. A farewell is no loss, nor is
// what happened before the last pause ended.
func losses(in *Input) (known int, lost []*topology.Node, lately int) {
	t := in.Topology
	newest := int64(0)
	for _, n := range t.Nodes {
		switch {
		case n.State == topology.NodeActive:
			known++
		case (n.Reason == topology.DownCrash || n.Reason == topology.DownSilence) && n.StateIndex > t.Resumed:
			known++
			lost, newest = append(lost, n), max(newest, n.Since)
		}
	}
	for _, n := range lost {
		// A new leader sees the losses before its time all at once. The recorded
		// wall times tell those that came one by one, long ago; of what it has seen
		// itself its own clock is enough, whatever becomes of the wall clock.
		age := in.age(downFact(n))
		seen := age < in.age(fact{Kind: factLeading})
		if age <= massWindow && (seen || newest-n.Since <= massWindow.Milliseconds()) {
			lately++
		}
	}
	return known, lost, lately
}

// names lists the nodes in a note for people.
func names(nodes []*topology.Node) string {
	const most = 3
	ids := make([]string, 0, most)
	for _, n := range nodes[:min(len(nodes), most)] {
		ids = append(ids, n.ID)
	}
	out := strings.Join(ids, ", ")
	if more := len(nodes) - most; more > 0 {
		out += fmt.Sprintf(" and %d more", more)
	}
	return out
}

// pauses begins a pause after a mass failure, and ends pauses that are over.
func pauses(in *Input, out *Output) []topology.Command {
	known, lost, lately := losses(in)
	switch p := in.Topology.Pause; {
	case p == nil:
		if lately >= massLeast && known >= massCluster && lately*massShare > known {
			return []topology.Command{topology.PauseMoves{Pause: topology.Pause{
				Reason: topology.PauseMassFailure, Note: "lost at once: " + names(lost), TTL: massPause,
			}}}
		}
	case p.Reason == topology.PauseMassFailure && len(lost)*massShare <= known,
		p.TTL > 0 && in.due(fact{Kind: factPause, Session: p.Session}, p.TTL, out):
		return []topology.Command{topology.ResumeMoves{Session: p.Session}}
	}
	return nil
}

// removals removes the records of nodes that are down and hold nothing: at
// once when they were to leave, otherwise after a day. A node that an operator
// has cordoned or drained is remembered: it must not come back as one like any
// other. One that leaves and is still active removes its own record just
// before it stops: it would register again if the leader did.
func removals(in *Input, out *Output) []topology.Command {
	var cmds []topology.Command
	for _, n := range in.Topology.Nodes {
		if n.State != topology.NodeDown || n.Intent == topology.IntentCordon || n.Intent == topology.IntentDrain ||
			in.Topology.Holds(n.ID) {
			continue
		}
		if n.Intent == topology.IntentLeave || in.due(downFact(n), forgetAfter, out) {
			cmds = append(cmds, topology.RemoveNode{Node: n.ID, UUID: n.UUID})
		}
	}
	return cmds
}

// healAfter is how long a node that is down keeps its replicas; negative: for
// ever.
func healAfter(in *Input, n *topology.Node) time.Duration {
	if in.Settings.HealAfter < 0 {
		return in.Settings.HealAfter
	}
	return max(in.Settings.HealAfter, n.Restart)
}
