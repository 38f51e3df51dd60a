package progress

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func TestCharge(t *testing.T) {
	t.Parallel()
	type times [5]time.Duration // in milliseconds, for the two commands of each second
	for _, tc := range []struct {
		name              string
		primary, follower times
		missed            bool
		want              time.Duration
	}{
		{"slower from the third period on", times{1, 1, 1, 1, 1}, times{21, 21, 21, 21, 21}, false, 120},
		{"out for its slowness", times{1, 1, 1, 1, 1}, times{21, 21, 21, 21, 21}, true, 3000},
		{"a recovery ends the cost", times{}, times{500, 500, 500, 0, 0}, true, 1000},
		{"all are slow", times{200, 200, 200, 200, 200}, times{400, 400, 400, 400, 400}, false, 0},
		{"all are fast", times{}, times{1, 1, 1, 1, 1}, false, 0},
		{"long commands", times{}, times{0, 0, 500, 500, 0}, false, 0},
		{"the same commands, later", times{90, 90, 90, 0, 0}, times{0, 0, 90, 90, 90}, false, 0},
	} {
		s := newScene(topology.ReplicaInSync, topology.ReplicaLagging)
		s.partition.Replica("c").Missed = tc.missed
		paces, costs := map[string]*Pace{"a": {}, "c": {}}, make(map[string]time.Duration)
		for i := range tc.primary {
			s.now += time.Second
			for node, each := range map[string]time.Duration{"a": tc.primary[i], "c": tc.follower[i]} {
				paces[node].Add(s.now, 2, 2*each*time.Millisecond)
				s.reports[node] = with(applying(0, 0), func(r *Report) {
					r.Commands, r.Pace = s.reports[node].Commands+2, paces[node].Means
				})
			}
			s.update()
			s.Charge(time.Second, costs)
		}
		if costs["c"] != tc.want*time.Millisecond || costs["b"] != 0 {
			t.Errorf("%s: the costs are %v, want %d ms for c", tc.name, costs, tc.want)
		}
	}
}

func TestMayJoin_AcceptsASlowerReplicaThatIsTheLastOutsideTheZone(t *testing.T) {
	t.Parallel()
	own := with(applying(900, 900), func(r *Report) { r.Commands = 900 })
	behind := with(applying(500, 500), func(r *Report) { r.Lag = time.Minute })
	slower := with(behind, func(r *Report) { r.Pace = [3]time.Duration{time.Second, time.Second, time.Second} })
	for _, tc := range []struct {
		name, last string
		report     Report
		want       bool
	}{
		{"the last", "c", slower, true},
		{"another is the last", "b", slower, false},
		{"it can catch up first", "c", behind, false},
		{"it has failed", "c", with(slower, func(r *Report) { r.Activity = Paused }), false},
		{"not compared", "c", with(slower, func(r *Report) { r.IsSuspect = true }), false},
	} {
		s := newScene(topology.ReplicaInSync, topology.ReplicaLagging)
		s.reports = map[string]Report{"a": own, "b": own, "c": tc.report}
		s.LastOutsideZone = []string{tc.last}
		s.update()
		if got := s.MayJoin(s.partition.Replica("c"), false); got != tc.want {
			t.Errorf("%s: MayJoin = %v, want %v", tc.name, got, tc.want)
		}
	}
}

func TestAdmit_WaitsForASlowerReplicaOnlyIfItHasToCatchUp(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name  string
		state topology.ReplicaState
		each  time.Duration
		move  *topology.Move
		want  string
	}{
		{"in-sync", topology.ReplicaInSync, time.Second, nil, "c"},
		{"has left", topology.ReplicaLagging, time.Second, nil, ""},
		{"has left, and is as fast as the primary", topology.ReplicaLagging, 0, nil, "c"},
		{"the target of a move", topology.ReplicaLearner, time.Second, &topology.Move{To: "c"}, "c"},
	} {
		s := newScene(topology.ReplicaInSync, tc.state)
		s.partition.Move = tc.move
		for own := applying(0, 0); s.now <= slowTimeout+time.Second; s.now += time.Second {
			own.Commands++
			s.reports["a"] = own
			s.reports["c"] = with(own, func(r *Report) {
				r.Lag, r.Pace = time.Second, [3]time.Duration{tc.each, tc.each, tc.each}
			})
			s.update()
		}
		if got := s.Admit(protocol.CallID{}); got != tc.want {
			t.Errorf("%s: a command waits for %q, want %q", tc.name, got, tc.want)
		}
	}
}
