package progress

import (
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

const (
	epoch       = 7
	session     = 12
	slowTimeout = 5 * time.Second
)

// scene is a primary "a" with the followers "b" and "c".
type scene struct {
	*Tracker
	now       time.Duration
	partition *topology.Partition
	floor     uint64
	reports   map[string]Report
}

func newScene(b, c topology.ReplicaState) *scene {
	s := &scene{Tracker: NewTracker(slowTimeout), reports: make(map[string]Report)}
	s.partition = &topology.Partition{Primary: "a", Epoch: epoch, Replicas: []topology.Replica{
		{Node: "a", State: topology.ReplicaInSync, Session: session},
		{Node: "b", State: b, Session: session},
		{Node: "c", State: c, Session: session},
	}}
	return s
}

func applying(synced, applied uint64) Report {
	return Report{Epoch: epoch, Session: session, Activity: Applying, Synced: synced, Applied: applied}
}

func with(r Report, change func(*Report)) Report {
	change(&r)
	return r
}

func doing(activity Activity, r Report) Report {
	r.Activity = activity
	return r
}

func (s *scene) update() {
	s.Update(s.now, s.partition, s.floor, s.reports["a"], func(node string) Report { return s.reports[node] })
}

func TestNextTrim(t *testing.T) {
	t.Parallel()
	const inSync, learner = topology.ReplicaInSync, topology.ReplicaLearner
	for _, tc := range []struct {
		name             string
		state            topology.ReplicaState
		report           Report
		expendable, want uint64
	}{
		{"the slowest in-sync replica decides", inSync, applying(700, 950), 0, 700},
		{"the primary counts too", inSync, applying(940, 950), 0, 880},
		{"no limit lets a trim pass an in-sync replica", inSync, applying(700, 950), 850, 700},
		{"an in-sync replica has not reported", inSync, Report{}, 850, 0},
		{"a report of an earlier epoch", inSync, with(applying(700, 950), func(r *Report) { r.Epoch-- }), 850, 0},
		{"a report of an earlier session", inSync, with(applying(700, 950), func(r *Report) { r.Session-- }), 850, 0},
		{"a stopped replica keeps its state", inSync, doing(Paused, applying(700, 700)), 850, 700},
		{"a learner that is down", learner, Report{}, 0, 0},
		{"a learner that has been down for too long", learner, Report{}, 650, 650},
		{"a learner that catches up", learner, applying(700, 750), 650, 700},
		{"a learner that is too slow", learner, applying(700, 750), 800, 800},
		{"a replica that leaves", topology.ReplicaLeaving, Report{}, 0, 880},
	} {
		s := newScene(inSync, tc.state)
		s.reports = map[string]Report{"a": applying(880, 950), "b": applying(900, 950), "c": tc.report}
		s.update()
		if got, ok := s.NextTrim(600, tc.expendable); got != tc.want || ok != (tc.want != 0) {
			t.Errorf("%s: got %d, %v; want %d", tc.name, got, ok, tc.want)
		}
	}
}

func TestMayJoin(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name          string
		report        Report
		damaged, want bool
	}{
		{"caught up", applying(600, 950), false, true},
		{"no report", Report{}, false, false},
		{"not durable up to the floor", applying(599, 950), false, false},
		{"has not received the backlog", applying(600, 700), false, false},
		{"is behind", with(applying(600, 950), func(r *Report) { r.Lag = time.Second }), false, false},
		{"has stopped", doing(Paused, applying(600, 950)), false, false},
		{"has stopped, and the cluster knows", Report{}, true, true},
		{"lacks the machine", doing(Undeclared, applying(600, 0)), false, true},
		{"lacks the machine and the files", doing(Undeclared, applying(0, 0)), false, false},
	} {
		s := newScene(topology.ReplicaInSync, topology.ReplicaLearner)
		s.floor = 600
		s.reports = map[string]Report{"a": applying(880, 950), "c": tc.report}
		if tc.damaged {
			s.partition.Replica("c").Integrity = topology.IntegrityDamaged
		}
		s.update()
		if got := s.MayJoin(s.partition.Replica("c"), false); got != tc.want {
			t.Errorf("%s: got %v", tc.name, got)
		}
		hasState := tc.report.Synced >= s.floor
		if got := s.MayJoin(s.partition.Replica("c"), true); got != (hasState || tc.damaged) {
			t.Errorf("%s, and writes need it: got %v", tc.name, got)
		}
	}
}

// Joins and trims both take time to commit, and the tracker learns of each only afterwards.
func TestTracker_NeverTrimsPastAnInSyncReplica(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		s := newScene(topology.ReplicaInSync, topology.ReplicaLearner)
		synced := make(map[string]uint64)
		joins := make(map[string]uint64) // the LogSession of each join in flight
		var trimInFlight, raftIndex uint64 = 0, session
		follower := func(t *rapid.T) *topology.Replica {
			return &s.partition.Replicas[rapid.IntRange(1, 2).Draw(t, "follower")]
		}
		s.update()
		t.Repeat(map[string]func(*rapid.T){
			"sync": func(t *rapid.T) {
				node := rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "node")
				synced[node] += rapid.Uint64Range(1, 100).Draw(t, "commands")
				s.reports[node] = applying(synced[node], math.MaxUint32)
				s.update()
			},
			"propose a trim": func(t *rapid.T) {
				if through, ok := s.NextTrim(s.floor, math.MaxUint32); ok && trimInFlight == 0 {
					trimInFlight = through
				}
			},
			"commit the trim": func(*rapid.T) { s.floor, trimInFlight = max(s.floor, trimInFlight), 0 },
			"propose a join": func(t *rapid.T) {
				isNeeded := rapid.Bool().Draw(t, "needed")
				if r := follower(t); r.State != topology.ReplicaInSync && s.MayJoin(r, isNeeded) {
					joins[r.Node] = r.LogSession()
				}
			},
			"commit the join": func(t *rapid.T) {
				if r := follower(t); joins[r.Node] == r.LogSession() {
					r.State = topology.ReplicaInSync
				}
			},
			"evict": func(t *rapid.T) {
				raftIndex++
				r := follower(t)
				r.State, r.EvictedAt = topology.ReplicaLagging, raftIndex
			},
			"": func(t *rapid.T) {
				for _, r := range s.partition.Replicas {
					if r.State == topology.ReplicaInSync && synced[r.Node] < s.floor {
						t.Fatalf("%s is in-sync at %d, and the floor is %d", r.Node, synced[r.Node], s.floor)
					}
				}
			},
		})
	})
}

func TestAdmit_FollowsASlowFollowerAfterAWhile(t *testing.T) {
	t.Parallel()
	s := newScene(topology.ReplicaInSync, topology.ReplicaInSync)
	slow := with(applying(0, 0), func(r *Report) { r.Lag = time.Second })
	// round lets the follower apply 40 commands in a second, and returns how many of 100 new ones are admitted.
	round := func() (admitted int) {
		slow.Commands += 40
		s.reports = map[string]Report{"a": applying(0, 0), "b": applying(0, 0), "c": slow}
		s.update()
		s.now += time.Second
		for range 100 {
			if s.Admit(protocol.CallID{}) == "" {
				admitted++
			}
		}
		return admitted
	}
	for second, want := range []int{100, 100, 100, 100, 100, 100, 30, 30} {
		if got := round(); got != want {
			t.Errorf("second %d: admitted %d commands, want %d", second, got, want)
		}
	}
	slow.Lag = 0
	if got := round(); got != 100 {
		t.Errorf("admitted %d commands after the follower has caught up", got)
	}
}

func TestAdmit_DoesNotWaitForAFollowerThatAppliesNothing(t *testing.T) {
	t.Parallel()
	s := newScene(topology.ReplicaInSync, topology.ReplicaInSync)
	stuck := with(applying(0, 0), func(r *Report) { r.Lag, r.Commands = time.Second, 40 })
	s.reports = map[string]Report{"a": applying(0, 0), "b": applying(0, 0), "c": stuck}
	for ; s.now < 3*slowTimeout; s.now += time.Second {
		s.update()
		if node := s.Admit(protocol.CallID{}); node != "" {
			t.Fatalf("a command waits for %s after %v", node, s.now)
		}
	}
}

func TestVolume(t *testing.T) {
	t.Parallel()
	var v Volume
	for index := uint64(10); index <= 100; index += 10 {
		v.Add(index, 50, 100)
		v.Add(index, 50, 100) // a replay
	}
	if bytes, expendable := v.Bytes(), v.Expendable(250); bytes != 500 || expendable != 40 {
		t.Errorf("the log has %d bytes, and %d is expendable; want 500 and 40", bytes, expendable)
	}
	v.Trim(50)
	if bytes, expendable := v.Bytes(), v.Expendable(250); bytes != 300 || expendable != 0 {
		t.Errorf("the trimmed log has %d bytes, and %d is expendable; want 300 and 0", bytes, expendable)
	}
	v.Add(110, 50, 100)
	v.Trim(110)
	if v.Bytes() != 0 {
		t.Errorf("the empty log has %d bytes", v.Bytes())
	}
}

func TestMayJoin_HoldsBackASuspectReplica(t *testing.T) {
	t.Parallel()
	sound := applying(900, 900)
	suspect := with(sound, func(r *Report) { r.IsSuspect = true })
	for _, tc := range []struct {
		name                     string
		learner                  Report
		isNeeded, isMarked, want bool
	}{
		{name: "sound", learner: sound, want: true},
		{name: "suspect", learner: suspect},
		{name: "writes need it, but it could lead", learner: suspect, isNeeded: true},
		{name: "writes need it, and it is marked", learner: suspect, isNeeded: true, isMarked: true, want: true},
	} {
		s := newScene(topology.ReplicaInSync, topology.ReplicaLearner)
		s.reports = map[string]Report{"a": sound, "b": sound, "c": tc.learner}
		s.partition.Replica("c").MachineStopped = tc.isMarked
		s.update()
		if got := s.MayJoin(s.partition.Replica("c"), tc.isNeeded); got != tc.want {
			t.Errorf("%s: MayJoin = %v, want %v", tc.name, got, tc.want)
		}
	}
}
