package rebalance

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Leaders come and go, and their clocks differ from the straggler's by up to 2 %. In the worst case, the straggler's
// lease has ended only at the commit of its failure.
func TestStraggler_EndsOnlyAfterItsWork(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		rideThrough := time.Duration(rapid.Int64Range(0, int64(topology.MaxRideThrough)).Draw(t, "rideThrough"))
		topo := &topology.Topology{Stragglers: []topology.Straggler{
			{Node: "a", Process: Incarnation{UUID: "a", Number: 2}, Registration: 5, RideThrough: rideThrough},
		}}
		// The exits of other incarnations prove nothing.
		members := []topology.Member{{UUID: "a", LastExited: rapid.SampledFrom([]uint64{0, 1, 3}).Draw(t, "exited")}}
		var memory Memory
		var stragglerClock, leaderClock, leading time.Duration
		for range 100 {
			if rapid.IntRange(0, 19).Draw(t, "election") == 0 {
				memory, leading = nil, 0
				leaderClock = time.Duration(rapid.Int64Range(0, int64(time.Hour)).Draw(t, "clock"))
			}
			memory = Observe(memory, topo, leaderClock)
			var out Output
			cmds := planStragglerEnds(&Input{Topology: topo, Members: members, Now: leaderClock, Memory: memory}, &out)
			switch {
			case len(cmds) > 0 && stragglerClock < max(rideThrough, topology.GapTolerance)+90*time.Millisecond:
				t.Fatalf("the straggler has ended after %v on its own clock", stragglerClock)
			case len(cmds) > 0:
				return
			case out.Wait <= 0 || leading+out.Wait > 2*rideThrough+time.Second:
				t.Fatalf("after %v, the leader waits for another %v", leading, out.Wait)
			}
			step := time.Duration(rapid.Int64Range(0, int64(out.Wait)).Draw(t, "step"))
			stragglerClock += step - step/51*time.Duration(rapid.IntRange(0, 1).Draw(t, "drift"))
			leaderClock += step
			leading += step
		}
	})
}

func TestStraggler_EndsWhenItsProcessHasExited(t *testing.T) {
	t.Parallel()
	topo := &topology.Topology{Stragglers: []topology.Straggler{
		{Node: "a", Process: Incarnation{UUID: "a", Number: 2}, Registration: 5, RideThrough: time.Minute},
	}}
	in := Input{Topology: topo, Members: []topology.Member{{UUID: "a", Incarnation: 3, LastExited: 2}}}
	want := []fsm.Command{fsm.EndStraggler{Node: "a", Registration: 5}}
	if got := planStragglerEnds(&in, new(Output)); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
