// Package guard catches the faults of application code, so that they fail one call and not the process.
//
// Suppose that a job writes to a nil map. On a goroutine of the library, that panic would end the process, and then
// the process of each node that takes the job over. Under [Isolate] it becomes an error, and the node retries the job.
//
// Application code can panic, and it can end its goroutine with runtime.Goexit, as testing.T.FailNow does.
// The error that it returns and the value that it panics with have methods, and those are application code too.
// The usual example is a nil pointer in an error that is not nil.
//
// Use [Isolate] on a goroutine of the library, and [Call] on a goroutine of the application. Both wait as long as the
// code runs. Code that only observes the node, such as a logger, must not be able to block it, so use a [Queue] for
// that. Nothing here can stop a fatal error of the runtime. All functions may be called concurrently.
package guard

import (
	"errors"
	"fmt"
	"reflect"
	"runtime/debug"
	"sync"
)

// Limits of an error's tree. They end the inspection of an error that wraps itself.
const (
	maxErrorDepth = 1000
	maxErrorCount = 1 << 24
)

// Fault reports that application code has panicked, has called runtime.Goexit, or has returned an unusable error.
type Fault struct {
	// Text describes the fault.
	Text string
	// Stack is the stack trace of a panic, or "".
	Stack string
	// Value is the argument of panic, or nil. Its methods are not guarded.
	Value any
}

// Error implements error. It omits the stack, because the text may reach a client.
func (f *Fault) Error() string { return "panic: " + f.Text }

// FaultOf returns the fault that a result of this package reports, or nil. It ignores a fault that the
// application's own error wraps.
func FaultOf(err error) *Fault {
	fault, _ := err.(*Fault)
	return fault
}

// WithStack adds the stack trace to the text of a fault, for a log. It returns other errors unchanged.
func WithStack(err error) error {
	if fault := FaultOf(err); fault != nil && fault.Stack != "" {
		return fmt.Errorf("%w\n%s", err, fault.Stack)
	}
	return err
}

// Call runs f on the calling goroutine, which runtime.Goexit therefore ends. It returns a [*Fault] if f panics,
// or if a method of its error panics when Call tests it. Otherwise it returns the error unchanged.
func Call(f func() error) (err error) {
	defer func() { err = Result(recover(), err) }()
	err = errNoResult // It remains if recover returns nil for a panic, as with GODEBUG=panicnil=1.
	return f()
}

var errNoResult = &Fault{Text: "the function called runtime.Goexit or panic(nil)"}

// Result is Call for a deferred function. Pass it the result of recover and the function's error.
func Result(recovered any, err error) error {
	if recovered != nil {
		return &Fault{Text: describe(recovered), Stack: string(debug.Stack()), Value: recovered}
	}
	if err == nil {
		return nil
	}
	return vet(err)
}

// Isolate is Call on a new goroutine, for which it waits. It also returns a [*Fault] after runtime.Goexit.
// It wraps an error of f, so that no later use of the result runs unguarded code. errors.Is and errors.As see
// through the wrapper.
func Isolate(f func() error) (result error) {
	var running sync.WaitGroup
	running.Go(func() { Report(f, func(err error) { result = err }) })
	running.Wait()
	return result
}

// Report is Isolate for a goroutine that exists only to run f. It passes the result to done, even if f ends
// the goroutine.
func Report(f func() error, done func(error)) {
	var result error = errNoResult
	defer func() { done(result) }()
	err := Call(f)
	if err != nil && FaultOf(err) == nil {
		err = &isolatedError{text: describe(err), cause: err}
	}
	result = err
}

// Run is Isolate for a function without a result.
func Run(f func()) error {
	return Isolate(func() error {
		f()
		return nil
	})
}

// isolatedError has no Unwrap method, because package errors would then call the methods of cause directly.
type isolatedError struct {
	text  string
	cause error
}

func (e *isolatedError) Error() string { return e.text }

func (e *isolatedError) Is(target error) (found bool) {
	_ = Run(func() { found = errors.Is(e.cause, target) }) // A fault is not a match.
	return found
}

func (e *isolatedError) As(target any) (found bool) {
	_ = Run(func() { found = errors.As(e.cause, target) }) // A fault is not a match.
	return found
}

// unmatched is an error that no application returns. A search for it visits the whole tree of an error.
type unmatched struct{}

func (unmatched) Error() string { return "unmatched" }

// vet calls each method that packages errors and fmt use. It returns err if all of them work.
func vet(err error) (result error) {
	defer func() {
		if value := recover(); result == nil {
			text := fmt.Sprintf("a method of the returned error %T failed: %s", err, describe(value))
			result = &Fault{Text: text, Stack: string(debug.Stack()), Value: value}
		}
	}()
	budget := maxErrorCount
	if !isFinite(err, maxErrorDepth, &budget) {
		return &Fault{Text: fmt.Sprintf("the returned error %T wraps itself or too many others", err)}
	}
	_ = err.Error()
	_ = errors.Is(err, unmatched{})
	_, _ = errors.AsType[unmatched](err)
	return err
}

// isFinite reports whether the tree of err has at most the given depth. It charges each error to the budget.
func isFinite(err error, depth int, budget *int) bool {
	*budget--
	if depth == 0 || *budget < 0 {
		return false
	}
	switch wrapper := err.(type) {
	case interface{ Unwrap() error }:
		return isFinite(wrapper.Unwrap(), depth-1, budget)
	case interface{ Unwrap() []error }:
		for _, wrapped := range wrapper.Unwrap() {
			if !isFinite(wrapped, depth-1, budget) {
				return false
			}
		}
	}
	return true
}

// describe returns the text of a value. Like the runtime's report of a panic, it names only the type of
// a composite value. It does the same if the value's own method panics.
func describe(value any) (text string) {
	text = fmt.Sprintf("a value of type %T", value)
	defer func() { _ = recover() }()
	switch value := value.(type) {
	case error:
		return value.Error()
	case fmt.Stringer:
		return value.String()
	}
	if kind := reflect.ValueOf(value).Kind(); kind <= reflect.Complex128 || kind == reflect.String {
		return fmt.Sprint(value)
	}
	return text
}
