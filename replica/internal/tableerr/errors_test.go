package tableerr

import (
	"errors"
	"testing"
)

func TestUnknownOutcome_KeepsCausesAndHidesPromises(t *testing.T) {
	promises := []error{
		ErrUnavailable, ErrInvalid, ErrType, ErrTypeMismatch, ErrNotFound, ErrConditionFailed, ErrTooLarge,
		ErrUnknownTable, ErrTableDropped, ErrUnknownMethod, ErrKeyReused, ErrFenced, ErrPanicked, ErrCrossPartition,
		ErrDiscarded, ErrAlreadyApplied,
	}
	causes := []error{ErrFull, ErrTooFewReplicas, ErrMachineStopped, ErrDenied, Error("the queue is empty")}
	for name, combine := range map[string]func(error) error{
		"call":          func(err error) error { return Outcome(true, err) },
		"keys":          func(err error) error { return KeyErrors{"a": ErrUnknown, "b": err} },
		"partial batch": func(err error) error { return AfterChanges(1, KeyErrors{"b": err}) },
	} {
		for wantMatch, targets := range map[bool][]error{false: promises, true: causes} {
			for _, target := range targets {
				if err := combine(target); !errors.Is(err, ErrUnknown) || errors.Is(err, target) != wantMatch {
					t.Errorf("%s: got %v; want ErrUnknown, and errors.Is(%q) = %t", name, err, target, wantMatch)
				}
			}
		}
	}
}

func TestAfterChanges_KeepsTheOutcomeIfNothingHasChanged(t *testing.T) {
	err := AfterChanges(0, KeyErrors{"a": ErrUnavailable, "b": ErrTooLarge})
	if errors.Is(err, ErrUnknown) || !errors.Is(err, ErrUnavailable) || !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v, want only the errors of the keys", err)
	}
}
