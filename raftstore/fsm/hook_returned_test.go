package fsm

import "testing"

func TestHookReturned_IsFencedAndEndsWithTheSession(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		step   AckStep
		failed string
	}{
		"copied":       {step: AckCopied},
		"postponed":    {step: AckPostponed},
		"failed":       {step: AckFailed},
		"learner down": {failed: "n1"},
		"failover":     {failed: "n0"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDamageCluster(t)
			c.setInSync(false, "n1")
			ack := Ack{Node: "n1", Incarnation: 1, Session: c.topo.Version, Step: AckHookReturned}
			check := func(what string, cmd Command, wantChange, wantFlag bool) {
				t.Helper()
				outcome := c.apply(cmd)
				r := c.topo.Partitions[0].Replica("n1")
				if outcome.Changed() != wantChange || r.HookReturned != wantFlag {
					t.Fatalf("%s: got %+v and %+v, want change %t and flag %t", what, outcome, r, wantChange, wantFlag)
				}
			}
			otherSession, otherProcess, end := ack, ack, ack
			otherSession.Session--
			otherProcess.Incarnation++
			end.Step = test.step
			check("other session", otherSession, false, false)
			check("other process", otherProcess, false, false)
			check("first report", ack, true, true)
			check("repeated report", ack, false, true)
			c.wantReplicas("n0* n1(learner) n2")
			if test.failed != "" {
				check("failure", FailNode{Node: test.failed, UUID: test.failed, Incarnation: 1}, true, false)
			} else {
				check("end of the copy", end, true, false)
			}
			check("late report", ack, false, false)
		})
	}
}
