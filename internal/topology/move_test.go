package topology

import (
	"fmt"
	"strings"
	"testing"
)

// The case in the comment of Move.
func ExampleMove_Next() {
	move := Move{From: "node-1", To: "node-4"}
	step := func(event MoveEvent, source MoveSource) MoveStage {
		move.Stage, _ = move.Next(event, source)
		return move.Stage
	}
	fmt.Println(step(MoveStarted, SourceWorkloads))
	fmt.Println(step(MoveCopied, SourceWorkloads))
	fmt.Println(step(MoveReleased, SourceWorkloads))
	fmt.Println(step(MoveRevoked, SourceReplica)) // node-4 is the primary now
	fmt.Println(step(MoveSettled, SourceReplica) == StageNone)
	// Output:
	// prepare
	// release
	// revoke
	// settle
	// true
}

func TestMove_Next(t *testing.T) {
	t.Parallel()
	replace := Move{From: "a", To: "b"}
	role := Move{From: "a", To: "b", RoleOnly: true}
	split := Move{From: "a", To: "a", RoleOnly: true}
	for _, test := range []struct {
		name  string
		move  Move
		stage MoveStage
		event MoveEvent
		// want is the next stage for SourceNothing, SourceReplica, SourcePrimary and SourceWorkloads. "done" is the
		// end of the move, and "." is a source that cannot occur.
		want string
	}{
		{"replace", replace, StageNone, MoveStarted, "prepare prepare prepare prepare"},
		{"replace", replace, StagePrepare, MoveCopied, "done settle revoke release"},
		{"replace", replace, StageRelease, MoveReleased, ". . . revoke"},
		{"replace", replace, StageRevoke, MoveRevoked, "done settle . ."},
		{"replace", replace, StageSettle, MoveSettled, "done done . ."},
		{"add", Move{To: "b"}, StageNone, MoveStarted, "prepare . . ."},
		{"add", Move{To: "b"}, StagePrepare, MoveCopied, "done . . ."},
		{"remove", Move{From: "a"}, StageNone, MoveStarted, "done settle . ."},
		{"role", role, StageNone, MoveStarted, ". . revoke release"},
		{"role", role, StageRelease, MoveReleased, ". . . revoke"},
		{"role", role, StageRevoke, MoveRevoked, "done done . ."},
		{"split", split, StageNone, MoveStarted, ". . release release"},
		{"split", split, StageRelease, MoveReleased, ". . revoke revoke"},
		{"split", split, StageRevoke, MoveRevoked, ". . drained drained"},
		{"split", split, StageDrained, MoveSplit, ". . done done"},
		{"split", split, StageDrained, MoveAborted, ". . done done"},
		{"replace", replace, StagePrepare, MoveAborted, "done done done done"},
		{"replace", replace, StageSettle, MoveInvalidated, "done done done done"},
	} {
		for source, want := range strings.Fields(test.want) {
			move := test.move
			move.Stage = test.stage
			stage, ok := move.Next(test.event, MoveSource(source))
			got := strings.Replace(stage.String(), StageNone.String(), "done", 1)
			move.Stage = stage
			if want != "." && (!ok || got != want || (stage != StageNone && move.Validate() != nil)) {
				t.Errorf("%s in %s, event %d, source %d: got %s, %v, %v, want %s",
					test.name, test.stage, test.event, source, got, ok, move.Validate(), want)
			}
		}
	}
}

func TestMove_NextRejectsTheEventsOfOtherStages(t *testing.T) {
	t.Parallel()
	allowed := map[MoveStage]string{
		StageNone:    fmt.Sprint([]MoveEvent{MoveStarted}),
		StagePrepare: fmt.Sprint([]MoveEvent{MoveCopied, MoveAborted, MoveInvalidated}),
		StageRelease: fmt.Sprint([]MoveEvent{MoveReleased, MoveAborted, MoveInvalidated}),
		StageRevoke:  fmt.Sprint([]MoveEvent{MoveRevoked, MoveAborted, MoveInvalidated}),
		StageDrained: fmt.Sprint([]MoveEvent{MoveSplit, MoveAborted, MoveInvalidated}),
		StageSettle:  fmt.Sprint([]MoveEvent{MoveSettled, MoveInvalidated}),
	}
	for stage, want := range allowed {
		var got []MoveEvent
		for event := range MoveInvalidated + 2 {
			next, ok := (&Move{From: "a", To: "b", Stage: stage}).Next(event, SourceReplica)
			if ok {
				got = append(got, event)
			} else if next != stage {
				t.Errorf("the rejected event %d has changed %s to %s", event, stage, next)
			}
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%s allows the events %v, want %s", stage, got, want)
		}
	}
}

func TestMove_ValidateRejectsStagesOfOtherForms(t *testing.T) {
	t.Parallel()
	for _, move := range []Move{
		{From: "a", To: "b"},
		{From: "a", To: "b", Stage: StageSettle + 1},
		{From: "a", To: "b", Stage: StageDrained},
		{From: "a", To: "b", RoleOnly: true, Stage: StagePrepare},
		{From: "a", To: "b", RoleOnly: true, Stage: StageSettle},
		{From: "a", To: "a", RoleOnly: true, Stage: StageSettle},
	} {
		if move.Validate() == nil {
			t.Errorf("%+v is valid", move)
		}
	}
}
