package lag

import "testing"

func TestNext(t *testing.T) {
	for name, test := range map[string]struct {
		from    State
		facts   Facts
		to      State
		request Request
	}{
		"a timely follower stays": {InSync, Facts{Recorded: InSync, Progress: CaughtUp}, InSync, AskNothing},
		"suspicion removes no follower": {
			InSync, Facts{Recorded: InSync, Standing: Suspect, Progress: CaughtUp}, InSync, AskNothing,
		},
		"a late follower leaves": {
			InSync, Facts{Recorded: InSync, Standing: Unfit, Progress: CaughtUp}, Leaving, AskLagging,
		},
		"a needed follower stays": {
			InSync, Facts{Recorded: InSync, Standing: Unfit, Progress: CaughtUp, Needed: true}, InSync, AskNothing,
		},
		"a follower that has lost its log copies again, even if it is needed": {
			InSync, Facts{Recorded: InSync, Progress: NeedsSnapshot, Needed: true}, Leaving, AskLearner,
		},
		"a removal is repeated although the follower has recovered": {
			Leaving, Facts{Recorded: InSync, Progress: CaughtUp}, Leaving, AskLagging,
		},
		"a removal is not repeated for a needed follower": {
			Leaving, Facts{Recorded: InSync, Progress: CaughtUp, Needed: true}, Leaving, AskNothing,
		},
		"a needed follower joins again if its removal was lost": {
			Leaving, Facts{Recorded: Lagging, Progress: Complete, Needed: true}, Joining, AskNothing,
		},
		"a timely follower joins": {Lagging, Facts{Recorded: Lagging, Progress: CaughtUp}, Joining, AskNothing},
		"suspicion keeps a follower out": {
			Lagging, Facts{Recorded: Lagging, Standing: Suspect, Progress: CaughtUp}, Lagging, AskNothing,
		},
		"congestion keeps a follower out": {
			Learner, Facts{Recorded: Learner, Progress: CaughtUp, Congested: true}, Learner, AskNothing,
		},
		"a needed follower joins however slow": {
			Lagging, Facts{Recorded: Lagging, Standing: Unfit, Progress: CaughtUp, Needed: true}, Joining, AskNothing,
		},
		"a needed follower must catch up first": {
			Lagging, Facts{Recorded: Lagging, Progress: CatchingUp, Needed: true}, Lagging, AskNothing,
		},
		"a stalled follower copies again": {Lagging, Facts{Recorded: Lagging, Progress: Stalled}, Lagging, AskLearner},
		"a slow learner with a complete copy becomes lagging": {
			Learner, Facts{Recorded: Learner, Standing: Suspect, Progress: CaughtUp}, Learner, AskLagging,
		},
		"the target of a move stays a learner": {
			Learner, Facts{Recorded: Learner, Standing: Unfit, Progress: CaughtUp, Awaited: true}, Learner, AskNothing,
		},
		"a joining follower first needs all commits": {
			Joining, Facts{Recorded: Lagging, Progress: CaughtUp}, Joining, AskNothing,
		},
		"a complete follower is added": {Joining, Facts{Recorded: Lagging, Progress: Complete}, Joining, AskInSync},
		"the topology ends a join":     {Joining, Facts{Recorded: InSync, Progress: CaughtUp}, InSync, AskNothing},
	} {
		if to, request := Next(test.from, test.facts); to != test.to || request != test.request {
			t.Errorf("%s: got %v and request %d, want %v and request %d", name, to, request, test.to, test.request)
		}
	}
}

// allFacts yields every combination of facts.
func allFacts(yield func(Facts) bool) {
	for _, recorded := range []State{Learner, Lagging, InSync} {
		for standing := range Unfit + 1 {
			for progress := range Complete + 1 {
				for bits := range 16 {
					facts := Facts{recorded, standing, progress, bits&1 != 0, bits&2 != 0, bits&4 != 0, bits&8 != 0}
					if !yield(facts) {
						return
					}
				}
			}
		}
	}
}

func TestNext_KeepsItsInvariantsForAllFacts(t *testing.T) {
	commitsWait := func(s State) bool { return s >= Joining }
	for facts := range allFacts {
		for from := range Leaving + 1 {
			to, request := Next(from, facts)
			check := func(holds bool, invariant string) {
				if !holds {
					t.Fatalf("%v changes to %v with request %d for %+v: %s", from, to, request, facts, invariant)
				}
			}
			check(commitsWait(to) || !commitsWait(from), "commits wait for a follower until its session ends")
			check(commitsWait(to) || facts.Recorded != InSync, "commits wait for every replica in the set")
			check(request != AskInSync || (from == Joining && facts.Progress == Complete),
				"only a follower that commits wait for, and that has all of them, is added")
			check(to != InSync || facts.Recorded == InSync, "only the topology makes a follower in-sync")
			check(to != Leaving || from == Leaving || !facts.Needed || facts.Progress == NeedsSnapshot,
				"a needed follower stays")

			settled := to
			for range 2 {
				settled, _ = Next(settled, facts)
			}
			again, _ := Next(settled, facts)
			check(again == settled, "the same facts lead to a stable state")
			check(commitsWait(from) || facts.Recorded != from || to != Joining || settled == Joining,
				"no follower joins only to leave")
		}
	}
}
