package call

import (
	"errors"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/outcome"
)

const (
	// maxErrorBytes limits each text of a functionError, and maxErrorTexts their number.
	maxErrorBytes = 4 << 10
	maxErrorTexts = 16
)

// The reasons why an item has no owner, or has lost it.
var (
	errNoLease    = errors.New("this node cannot reach a quorum")
	errNoPrimary  = errors.New("the partition has no primary")
	errMoving     = errors.New("the partition is being handed over")
	errUndeclared = errors.New("the program on the primary does not declare this name: deploy it before its callers")
	errStopping   = errors.New("this node is stopping")
	errOwnerLost  = errors.New("the owner has lost the partition during the call")
	errBehind     = errors.New("the owner has not learned the current topology")
	errOvertaking = errors.New("an earlier item of the same key may still be running")
)

// functionError is the part of a function's error that can cross the network: its text, followed by those of the errors
// that it wraps. Local callers also get this form.
type functionError []string

func (e functionError) Error() string { return e[0] }

// Is compares texts, so that a sentinel error needs no registration. The function has run, so it hides any error that
// says otherwise, such as the ErrUnavailable of a call that the function has made itself.
func (e functionError) Is(target error) bool {
	if outcome.IsCertain(target) {
		return false
	}
	return slices.Contains(e, shorten(target.Error()))
}

// encodeError returns the body of statusFailed. err must come from package guard, which has checked its methods.
func encodeError(err error) (body []byte) {
	queue := []error{err}
	for i := 0; i < min(len(queue), maxErrorTexts); i++ {
		if queue[i] == nil {
			continue
		}
		body = appendField(body, shorten(queue[i].Error()))
		switch wrapper := queue[i].(type) { //nolint:errorlint // This visits each error of the tree.
		case interface{ Unwrap() error }:
			queue = append(queue, wrapper.Unwrap())
		case interface{ Unwrap() []error }:
			queue = append(queue, wrapper.Unwrap()...)
		}
	}
	return body
}

func decodeError(body []byte) error {
	r := reader{rest: body}
	texts := functionError{string(r.field())}
	for len(r.rest) > 0 {
		texts = append(texts, string(r.field()))
	}
	return &texts // A slice would panic in a comparison.
}

func shorten(text string) string { return text[:min(len(text), maxErrorBytes)] }
