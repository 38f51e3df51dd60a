package node

import (
	"errors"
	"testing"
)

func TestTransition_CoversEveryStateAndEvent(t *testing.T) {
	events := []event{eventStart, eventRegistered, eventUnregistered, eventDrained, eventStop, eventTerminate}
	// Each row lists the next state for each event, in the order above.
	for from, want := range map[state][]state{
		stateNew:      {stateJoining, stateNew, stateNew, stateNew, stateStopped, stateNew},
		stateJoining:  {stateJoining, stateMember, stateJoining, stateLeaving, stateStopping, stateExited},
		stateMember:   {stateMember, stateMember, stateJoining, stateLeaving, stateStopping, stateExited},
		stateLeaving:  {stateLeaving, stateMember, stateJoining, stateLeaving, stateStopping, stateExited},
		stateStopping: {stateStopping, stateStopping, stateStopping, stateStopping, stateStopping, stateStopped},
		stateExited:   {stateExited, stateExited, stateExited, stateExited, stateStopped, stateExited},
		stateStopped:  {stateStopped, stateStopped, stateStopped, stateStopped, stateStopped, stateStopped},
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
		{"failed", false, []error{errDisk, ErrLeft}, errDisk},
		{"stopped", true, []error{ErrStopped, errDisk}, nil},
		{"failed while stopping", true, []error{errDisk, ErrStopped}, errDisk},
	} {
		var l lifecycle
		l.apply(eventStart)
		if tc.stop {
			l.apply(eventStop)
		}
		for _, cause := range tc.causes {
			if got := l.terminate(cause); !errors.Is(got, tc.causes[0]) {
				t.Errorf("%s: terminate = %v, want %v", tc.name, got, tc.causes[0])
			}
		}
		if got := l.err(); !errors.Is(got, tc.want) {
			t.Errorf("%s: err = %v, want %v", tc.name, got, tc.want)
		}
	}
}
