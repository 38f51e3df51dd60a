package topology

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// The case in the comment of Replica.
func ExampleReplica_Next() {
	r := Replica{Node: "node-3", State: ReplicaInSync, Session: 12}
	for _, step := range []struct {
		index uint64
		event ReplicaEvent
	}{
		{50, EventEvicted}, {53, EventCaughtUp}, {70, EventDamageFound}, {70, EventRestarted}, {74, EventRepaired},
		{75, EventCaughtUp},
	} {
		r, _ = r.Next(step.event, step.index)
		fmt.Println(step.index, r.State, "session", r.Session, "damaged", r.Damaged())
	}
	// Output:
	// 50 lagging session 12 damaged false
	// 53 in_sync session 12 damaged false
	// 70 in_sync session 12 damaged true
	// 70 learner session 70 damaged true
	// 74 learner session 70 damaged false
	// 75 in_sync session 70 damaged false
}

func TestReplica_NextState(t *testing.T) {
	t.Parallel()
	// "-" means that the event is rejected, and "*" that the replica gets a new session.
	states := []ReplicaState{ReplicaLearner, ReplicaInSync, ReplicaLagging, ReplicaLeaving, ReplicaOut}
	for event, row := range map[ReplicaEvent]string{
		EventCaughtUp:               "in_sync   -         in_sync   -         -",
		EventTakenOut:               "out*      out*      out*      -         -",
		EventCopyStarted:            "-         -         -         -         learner*",
		EventEvicted:                "lagging   lagging   lagging   -         -",
		EventTargetEvicted:          "learner   -         -         -         -",
		EventRestarted:              "learner*  learner*  learner*  learner*  learner*",
		EventReplaced:               "leaving*  leaving*  leaving*  -         leaving*",
		EventElected:                "in_sync*  in_sync   in_sync*  in_sync*  in_sync*",
		EventInterrupted:            "learner*  in_sync   learner*  leaving*  out*",
		EventNodeReturned:           "learner*  in_sync   -         leaving*  learner*",
		EventNodeReturnedUnverified: "learner*  in_sync   -         leaving*  learner*",
		EventReadmitted:             "-         -         -         -         in_sync*",
		EventNodeReturnedEmpty:      "learner*  learner*  -         leaving*  learner*",
		EventStoreEmptied:           "learner*  learner*  -         leaving*  learner*",
		EventDamageFound:            "learner   in_sync   lagging   leaving   out",
		EventStoreReplaced:          "learner*  learner*  learner*  learner*  learner*",
	} {
		for i, want := range strings.Fields(row) {
			r, ok := Replica{State: states[i], Session: 1, UpToDate: states[i] != ReplicaInSync}.Next(event, 2)
			got := r.State.String() + strings.Repeat("*", int(r.Session)-1)
			if !ok {
				got = "-"
			}
			if got != want {
				t.Errorf("event %d in state %s: got %s, want %s", event, states[i], got, want)
			}
		}
	}
}

func TestReplica_NextIntegrity(t *testing.T) {
	t.Parallel()
	const (
		sound, damaged, discarding = IntegritySound, IntegrityDamaged, IntegrityDiscarding
		rebuilding, both, rejected = IntegrityRebuilding, IntegrityRebuildDamaged, Integrity(255)
	)
	before := []Replica{
		{State: ReplicaLearner, Integrity: sound},
		{State: ReplicaInSync, Integrity: damaged},
		{State: ReplicaInSync, Integrity: discarding},
		{State: ReplicaLearner, Integrity: rebuilding},
		{State: ReplicaLearner, Integrity: both},
	}
	for event, row := range map[ReplicaEvent][5]Integrity{
		EventDamageFound:       {damaged, rejected, rejected, both, rejected},
		EventRepaired:          {rejected, sound, sound, rejected, rebuilding},
		EventDiscardAllowed:    {rejected, discarding, rejected, rejected, rejected},
		EventStoreReplaced:     {rebuilding, rebuilding, rebuilding, rejected, rebuilding},
		EventCaughtUp:          {sound, rejected, rejected, sound, damaged},
		EventEvicted:           {sound, damaged, damaged, sound, damaged},
		EventElected:           {sound, damaged, discarding, sound, damaged},
		EventRestarted:         {sound, damaged, damaged, rebuilding, both},
		EventNodeReturned:      {sound, damaged, discarding, rebuilding, both},
		EventStoreEmptied:      {sound, damaged, damaged, rebuilding, both},
		EventNodeReturnedEmpty: {sound, sound, sound, rebuilding, rebuilding},
	} {
		for i, want := range row {
			r, ok := before[i].Next(event, 2)
			if !ok {
				r.Integrity = rejected
			}
			if r.Integrity != want {
				t.Errorf("event %d for %+v: got integrity %d, want %d", event, before[i], r.Integrity, want)
			}
		}
	}
}

// allReplicas returns every combination of a state, an integrity and the six observations.
func allReplicas() (replicas []Replica) {
	for state := ReplicaLearner; state <= ReplicaLagging; state++ {
		for integrity := range IntegrityRebuildDamaged + 1 {
			for bits := range 64 {
				replicas = append(replicas, Replica{
					State: state, Integrity: integrity, Session: 1, EvictedAt: 2,
					Missed: bits&1 != 0, FallingBehind: bits&2 != 0, Partial: bits&4 != 0, UpToDate: bits&8 != 0,
					Emptied: bits&16 != 0, HookReturned: bits&32 != 0,
				})
			}
		}
	}
	return replicas
}

func TestReplica_NextKeepsEveryValidReplicaValid(t *testing.T) {
	t.Parallel()
	valid := slices.DeleteFunc(allReplicas(), func(r Replica) bool { return r.Validate() != nil })
	if len(valid) != 303 {
		t.Errorf("%d of %d combinations are valid, want 303", len(valid), len(allReplicas()))
	}
	for _, before := range valid {
		for event := range EventStoreReplaced + 2 { // including two that do not exist
			after, ok := before.Next(event, 3)
			switch err := after.Validate(); {
			case err != nil:
				t.Errorf("after event %d, %+v %v", event, before, err)
			case !ok && after != before:
				t.Errorf("the rejected event %d has changed %+v to %+v", event, before, after)
			case after.HookReturned && after.Session != before.Session:
				t.Errorf("event %d has carried HookReturned of %+v into a new session", event, before)
			case after.LogSession() < before.LogSession() && after.Session != 3:
				t.Errorf("event %d has revived an earlier session of %+v", event, before)
			}
		}
	}
}
