package rebalance

import (
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// A node that fails flapThreshold times within flapWindow is marked as flapping (flap damping). It is
// not made primary while another node is available. The mark is cleared after flapQuietPeriod without a
// failure.
const (
	flapThreshold   = 3
	flapWindow      = time.Minute
	flapQuietPeriod = 90 * time.Second
)

// recordFlaps adds a factFlap to next for each node that has failed since the previous observation, and
// carries recent flaps over. A graceful stop or an announced restart is not a flap.
func recordFlaps(before, next Memory, t *topology.Topology, now time.Duration) {
	announced := make(map[Incarnation]bool)
	for f := range before {
		if f.Kind == factRestart {
			announced[f.Incarnation] = true
		}
	}
	for f, since := range before {
		switch f.Kind {
		case factFlap:
			if now-since < flapQuietPeriod {
				next[f] = since
			}
		case factActive:
			if _, stillActive := next[f]; stillActive {
				continue
			}
			n := t.NodeByUUID(f.Incarnation.UUID)
			if n == nil || announced[f.Incarnation] {
				continue
			}
			if n.State == topology.NodeDown && (n.Reason == topology.DownStopped || n.RestartTTL > 0) {
				continue
			}
			next[fact{Kind: factFlap, Incarnation: Incarnation{UUID: n.UUID}, Session: f.Session}] = now
		}
	}
}

// planFlapMarks marks nodes that fail repeatedly, and clears the marks of nodes that have become stable.
func planFlapMarks(in *Input, out *Output) []fsm.Command {
	recentFlaps := make(map[string]int)         // by UUID
	quietLeft := make(map[string]time.Duration) // remaining quiet period, by UUID
	for f, since := range in.Memory {
		uuid, age := f.Incarnation.UUID, in.Now-since
		switch f.Kind {
		case factFlap:
			if age < flapWindow {
				recentFlaps[uuid]++
			}
		case factFlapping:
			// A new leader has no record of earlier flaps. It starts the quiet period when it first sees the mark.
		default:
			continue
		}
		quietLeft[uuid] = max(quietLeft[uuid], flapQuietPeriod-age)
	}
	var cmds []fsm.Command
	for _, n := range in.Topology.Nodes {
		shouldMark := quietLeft[n.UUID] > 0 && (n.Flapping || recentFlaps[n.UUID] >= flapThreshold)
		if shouldMark != n.Flapping {
			cmds = append(cmds, fsm.SetFlapping{Node: n.ID, UUID: n.UUID, Flapping: shouldMark})
		} else if shouldMark {
			out.replanAfter(quietLeft[n.UUID])
		}
	}
	return cmds
}
