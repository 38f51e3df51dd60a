package guard

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"runtime"
	"strings"
	"testing"
)

// stubError calls fail in the named method.
type stubError struct {
	method string
	fail   func()
}

func (e *stubError) enter(method string) {
	if e.method == method {
		e.fail()
	}
}

func (e *stubError) Error() string { e.enter("Error"); return "stub" }
func (e *stubError) Is(error) bool { e.enter("Is"); return false }
func (e *stubError) As(any) bool   { e.enter("As"); return false }
func (e *stubError) Unwrap() error { e.enter("Unwrap"); return nil }

func panicOnPurpose() { panic("on purpose") }

func TestIsolate_ReportsEveryFault(t *testing.T) {
	functions := map[string]func() error{
		"nil pointer": func() error { return (*stubError)(nil) },
		"too deep": func() error {
			err := io.EOF
			for range maxErrorDepth {
				err = fmt.Errorf("%w", err)
			}
			return err
		},
	}
	for name, fail := range map[string]func(){"panic": panicOnPurpose, "exit": runtime.Goexit} {
		functions[name] = func() error { fail(); return nil }
		functions[name+" in the panic value"] = func() error { panic(&stubError{"Error", fail}) }
		for _, method := range []string{"Error", "Is", "As", "Unwrap"} {
			functions[name+" in "+method] = func() error { return errors.Join(io.EOF, &stubError{method, fail}) }
		}
	}
	for name, f := range functions {
		if err := Isolate(f); FaultOf(err) == nil {
			t.Errorf("%s: got a %T, want a fault", name, err)
		}
	}
}

func TestIsolate_GuardsLaterUsesOfTheError(t *testing.T) {
	stub := &stubError{fail: panicOnPurpose}
	err := Isolate(func() error { return stub })
	for _, stub.method = range []string{"Error", "Is", "As", "Unwrap"} {
		_, isPathError := errors.AsType[*fs.PathError](err)
		if err.Error() != "stub" || errors.Is(err, io.EOF) || isPathError {
			t.Errorf("a fault in %s has changed the error", stub.method)
		}
	}
	if found, _ := errors.AsType[*stubError](err); found != stub || !errors.Is(err, stub) {
		t.Error("the result does not match the function's error")
	}
}

func TestCall_ReturnsAnOrdinaryErrorUnchanged(t *testing.T) {
	for _, want := range []error{nil, io.EOF} {
		if got := Call(func() error { return want }); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func TestWithStack_NamesTheFunctionThatPanicked(t *testing.T) {
	text := WithStack(Run(panicOnPurpose)).Error()
	if !strings.HasPrefix(text, "panic: on purpose\n") || !strings.Contains(text, "panicOnPurpose") {
		t.Errorf("got %s", text)
	}
}
