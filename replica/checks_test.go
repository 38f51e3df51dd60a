package replica

import (
	"errors"
	"iter"
	"slices"
	"strings"
	"testing"
)

// must ends the test if there is an error. Only the test's goroutine may call it.
func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// wantNoError is like must, but the test continues.
func wantNoError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

// wantError checks that err matches all targets, and that it does not claim two outcomes.
func wantError(t *testing.T, err error, targets ...error) {
	t.Helper()
	if slices.ContainsFunc(targets, func(target error) bool { return !errors.Is(err, target) }) {
		t.Errorf("got the error %v, want %q", err, targets)
	}
	if errors.Is(err, ErrUnknown) && errors.Is(err, ErrUnavailable) {
		t.Errorf("the error is both ErrUnknown and ErrUnavailable: %v", err)
	}
}

// wantErrorText checks that the message of err contains text.
func wantErrorText(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want %q in it", err, text)
	}
}

// errorOfCall drops the result of a call, so that the call fits in one row of a test table.
func errorOfCall[T any](_ T, err error) error { return err }

// errorOfFirst returns the error of the first element of a sequence.
func errorOfFirst[T any](sequence iter.Seq2[T, error]) error {
	for _, err := range sequence {
		return err
	}
	return nil
}
