package rebalance

import (
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// Three unannounced ends of a node's activity within a minute mark the node: it leads
// nothing that another node can lead, until it has been quiet for a while.
const (
	flapsTooMany = 3
	flapsWithin  = time.Minute
	flapsQuiet   = 90 * time.Second
)

// noteFlaps adds a fact for each active period that has ended since the last
// look. A farewell is no flap, nor is the end of a node that had announced its restart.
func noteFlaps(before, next Memory, t *topology.Topology, now time.Duration) {
	announced := make(map[Incarnation]bool)
	for f := range before {
		if f.Kind == factRestart {
			announced[f.Incarnation] = true
		}
	}
	for f, since := range before {
		switch f.Kind {
		case factFlap:
			if now-since < flapsQuiet {
				next[f] = since
			}
		case factActive:
			if _, still := next[f]; still {
				continue
			}
			n := t.NodeByUUID(f.Incarnation.UUID)
			if n == nil || announced[f.Incarnation] ||
				n.State == topology.NodeDown && (n.Reason == topology.DownStopped || n.Restart > 0) {
				continue
			}
			next[fact{Kind: factFlap, Incarnation: Incarnation{UUID: n.UUID}, Session: f.Session}] = now
		}
	}
}

// flaps marks nodes that come and go, and forgives those that have stayed.
func flaps(in *Input, out *Output) []topology.Command {
	lately, left := make(map[string]int), make(map[string]time.Duration) // by UUID; left until it has been quiet
	for f, since := range in.Memory {
		uuid, age := f.Incarnation.UUID, in.Now-since
		switch f.Kind {
		case factFlap:
			if age < flapsWithin {
				lately[uuid]++
			}
		case factFlapping: // what made an earlier leader mark the node is not known any more
		default:
			continue
		}
		left[uuid] = max(left[uuid], flapsQuiet-age)
	}
	var cmds []topology.Command
	for _, n := range in.Topology.Nodes {
		if marked := left[n.UUID] > 0 && (n.Flapping || lately[n.UUID] >= flapsTooMany); marked != n.Flapping {
			cmds = append(cmds, topology.SetFlapping{Node: n.ID, UUID: n.UUID, Flapping: marked})
		} else if marked {
			out.deadline(left[n.UUID])
		}
	}
	return cmds
}
