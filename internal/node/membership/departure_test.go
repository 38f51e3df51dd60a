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
