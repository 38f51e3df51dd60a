// Package outcome builds errors that match only one outcome: the call had no effect, has taken effect, or may have.
//
// Suppose that a node has sent a write, and stops before the response arrives. The outcome is ErrUnknown, and the cause
// is ErrStopped, which matches ErrUnavailable. With fmt.Errorf the error would match both, and its caller might write
// twice. A cause knows only about one step, so [Wrap] hides what it claims about the whole call.
package outcome

import (
	"errors"
	"fmt"
	"strings"

	"github.com/skshohagmiah/clusterkit/topology"
)

// A sentinel outside package topology makes its promise by matching one of these.
var (
	ErrNoEffect = errors.New("the call had no effect")
	ErrApplied  = errors.New("the call has taken effect")
)

// IsCertain reports whether err promises that a call had no effect, or that it has taken effect.
func IsCertain(err error) bool { return deniesEffect(err) || errors.Is(err, ErrApplied) }

func deniesEffect(err error) bool {
	return errors.Is(err, topology.ErrUnavailable) || errors.Is(err, topology.ErrNotPrimary) ||
		errors.Is(err, topology.ErrConflict) || errors.Is(err, topology.ErrInvalid) || errors.Is(err, ErrNoEffect)
}

// Wrap returns an error with the text "verdict: cause". It matches verdict, and everything in cause that does not
// claim another outcome. For example, it still matches context.Canceled.
func Wrap(verdict, cause error) error { return Mark(verdict, fmt.Errorf("%w: %w", verdict, cause)) }

// Mark is like Wrap, but has only the text of cause, which must not be nil.
func Mark(verdict, cause error) error { return &markedError{verdict: verdict, cause: cause} }

// markedError does not unwrap to its cause, because package errors would then see all of that.
type markedError struct{ verdict, cause error }

func (e *markedError) Unwrap() error { return e.verdict }

func (e *markedError) Error() string {
	if deniesEffect(e.verdict) {
		return e.cause.Error()
	}
	return strings.ReplaceAll(e.cause.Error(), topology.ErrUnavailable.Error(), "unavailable")
}

func (e *markedError) Is(target error) bool {
	claimsOutcome := IsCertain(target) || errors.Is(target, topology.ErrUnknown)
	agrees := deniesEffect(target) && deniesEffect(e.verdict)
	return (!claimsOutcome || agrees) && errors.Is(e.cause, target)
}

func (e *markedError) As(target any) bool {
	_, isRedirect := target.(**topology.NotPrimaryError)
	return (!isRedirect || deniesEffect(e.verdict)) && errors.As(e.cause, target)
}
