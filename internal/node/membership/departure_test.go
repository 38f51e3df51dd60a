package membership

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestDeparture_Next(t *testing.T) {
	var (
		removed      = DepartureObservation{}
		staying      = DepartureObservation{Record: &topology.Node{}}
		draining     = DepartureObservation{Record: &topology.Node{Intent: topology.IntentLeave}}
		drained      = DepartureObservation{Record: draining.Record, Drained: true}
		drainedVoter = DepartureObservation{Record: draining.Record, Drained: true, Voter: true}
	)
	type step struct {
		second      int
		observation DepartureObservation
		want        DepartureAction
	}
	for name, steps := range map[string][]step{
		"not registered yet": {{0, removed, DepartureStay}},
		"no leave request":   {{0, staying, DepartureStay}, {9, staying, DepartureStay}},
		"waits for the grace period": {
			{5, drained, DepartureWait}, {6, drained, DepartureWait}, {7, drained, DepartureRemoveRecord},
		},
		"waits for load balancers": {
			{0, draining, DepartureStay}, {9, drained, DepartureWait}, {10, drained, DepartureRemoveRecord},
		},
		"voter waits for demotion": {
			{0, drainedVoter, DepartureWait}, {9, drainedVoter, DepartureAwaitDemotion},
			{10, drained, DepartureRemoveRecord},
		},
		"canceled request restarts the grace period": {
			{0, drained, DepartureWait}, {1, staying, DepartureStay}, {9, drained, DepartureWait},
			{10, drained, DepartureWait}, {11, drained, DepartureRemoveRecord},
		},
		"new replica restarts the withdraw delay": {
			{0, drained, DepartureWait}, {1, draining, DepartureStay}, {9, drained, DepartureWait},
		},
		"removed after draining": {{0, drained, DepartureWait}, {1, removed, DepartureExit}},
		"removed while draining": {{0, draining, DepartureStay}, {1, removed, DepartureStay}},
	} {
		d := Departure{WithdrawDelay: time.Second}
		for i, s := range steps {
			s.observation.Now = time.Duration(s.second) * time.Second
			if got := d.Next(s.observation); got != s.want {
				t.Errorf("%s, step %d: got action %d, want %d", name, i, got, s.want)
			}
		}
	}
}

// A restarted node replays its log, and sees only some of the versions. Here it has left and joined again before.
func TestDeparture_IgnoresTheLeaveOfAnEarlierProcess(t *testing.T) {
	record := func(incarnation uint64, intent topology.NodeIntent) *topology.Node {
		return &topology.Node{ID: "a", UUID: "u", Incarnation: incarnation, State: topology.NodeActive, Intent: intent}
	}
	self := record(3, topology.IntentNone)
	var d Departure
	for i, step := range []struct {
		nodes []*topology.Node
		want  DepartureAction
	}{
		{[]*topology.Node{record(1, topology.IntentLeave)}, DepartureStay},
		{nil, DepartureStay},
		{[]*topology.Node{record(2, topology.IntentNone)}, DepartureStay},
		{[]*topology.Node{record(3, topology.IntentLeave)}, DepartureWait},
		{nil, DepartureExit},
	} {
		current := &topology.Topology{Nodes: step.nodes}
		observation := DepartureObservation{Record: current.Node(self.ID), Drained: IsDrainedToLeave(current, self)}
		if got := d.Next(observation); got != step.want {
			t.Errorf("step %d: got action %d, want %d", i, got, step.want)
		}
	}
}
