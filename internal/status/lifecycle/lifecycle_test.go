package lifecycle

import (
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
)

func TestTransition_CoversEveryStateAndEvent(t *testing.T) {
	events := []Event{EventStart, eventRegistered, eventUnregistered, eventDrained, EventStop, eventTerminate}
	// Each row lists the next state for each event, in the order above.
	for from, want := range map[State][]State{
		StateNew:      {StateJoining, StateNew, StateNew, StateNew, StateStopped, StateNew},
		StateJoining:  {StateJoining, StateMember, StateJoining, StateLeaving, StateStopping, StateExited},
		StateMember:   {StateMember, StateMember, StateJoining, StateLeaving, StateStopping, StateExited},
		StateLeaving:  {StateLeaving, StateMember, StateJoining, StateLeaving, StateStopping, StateExited},
		StateStopping: {StateStopping, StateStopping, StateStopping, StateStopping, StateStopping, StateStopped},
		StateExited:   {StateExited, StateExited, StateExited, StateExited, StateStopped, StateExited},
		StateStopped:  {StateStopped, StateStopped, StateStopped, StateStopped, StateStopped, StateStopped},
	} {
		for i, e := range events {
			if got := transition(from, e); got != want[i] {
				t.Errorf("transition(%d, %d) = %d, want %d", from, e, got, want[i])
			}
		}
	}
}

func TestLifecycle_ErrReportsFirstCause(t *testing.T) {
	errDisk := errors.New("disk failure")
	for _, tc := range []struct {
		name   string
		stop   bool
		causes []error
		want   error
	}{
		{"running", false, nil, nil},
		{"failed", false, []error{errDisk, errors.New("a later failure")}, errDisk},
		{"stopped", true, []error{ownership.ErrStopped, errDisk}, nil},
		{"failed while stopping", true, []error{errDisk, ownership.ErrStopped}, errDisk},
	} {
		var l Tracker
		l.Apply(EventStart)
		if tc.stop {
			l.Apply(EventStop)
		}
		for _, cause := range tc.causes {
			if got := l.Terminate(cause); !errors.Is(got, tc.causes[0]) {
				t.Errorf("%s: terminate = %v, want %v", tc.name, got, tc.causes[0])
			}
		}
		if got := l.Err(); !errors.Is(got, tc.want) {
			t.Errorf("%s: err = %v, want %v", tc.name, got, tc.want)
		}
	}
}
