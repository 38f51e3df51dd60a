package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Errors of a Client. Test for them with errors.Is.
var (
	// ErrUnavailable means that no attempt succeeded and none took effect. The message includes the
	// last failure. It is the same value as clusterkit.ErrUnavailable.
	ErrUnavailable = topology.ErrUnavailable
	// ErrUnknown means that a write may or may not have taken effect. It is the same value as
	// clusterkit.ErrUnknown.
	ErrUnknown = topology.ErrUnknown
	// ErrClosed means that Close was called.
	ErrClosed = errors.New("client: closed")
	// ErrNoRoutes means that the client could not fetch the topology from any node.
	ErrNoRoutes = errors.New("client: cannot fetch the topology from any node")
	// ErrIncompatible means that this release of the client does not support the cluster's key hash, its topology
	// format or its stream protocol. The message says what to upgrade. For the first two, the error is returned
	// together with ErrNoRoutes.
	ErrIncompatible = version.ErrIncompatible
)

// Redirect returns the error for an attempt that a node rejected because it is not the primary.
// hint is the ID or address of the primary according to that node, or "" if it is unknown.
// Do follows a hint immediately, but never two hints in a row.
func Redirect(hint string) error {
	err := errors.New("client: the node is not the primary")
	if hint != "" {
		err = fmt.Errorf("%w: try %s", err, hint)
	}
	return &classifiedError{outcomeRedirected, hint, err}
}

// Retryable marks err as the error of an attempt that had no effect, so that Do can safely retry
// even a write. err must not be nil.
func Retryable(err error) error { return &classifiedError{outcomeNotApplied, "", err} }

// Permanent marks err as the node's response, such as "key not found". Do returns err without
// a retry, and the attempt does not count as a failure of the node.
func Permanent(err error) error { return &classifiedError{outcomeCompleted, "", err} }

// classifiedError is the error of an attempt whose outcome the caller has declared.
type classifiedError struct {
	outcome attemptOutcome
	hint    string // the primary, for outcomeRedirected
	err     error
}

func (e *classifiedError) Error() string { return e.err.Error() }
func (e *classifiedError) Unwrap() error { return e.err }

// attemptOutcome is the effect that an attempt had.
type attemptOutcome uint8

const (
	// outcomeCompleted means that the node responded, with a success or a permanent error.
	outcomeCompleted attemptOutcome = iota
	// outcomeRedirected means that the node is healthy, but is not the primary.
	outcomeRedirected
	// outcomeNotApplied means that the attempt failed and had no effect.
	outcomeNotApplied
	// outcomeUnknown means that the attempt failed and may have had an effect.
	outcomeUnknown
)

// classify derives the outcome of an attempt from its error.
func classify(err error) (outcome attemptOutcome, hint string) {
	if classified, ok := errors.AsType[*classifiedError](err); ok {
		return classified.outcome, classified.hint
	}
	switch {
	case err == nil:
		return outcomeCompleted, ""
	case failedBeforeSending(err):
		return outcomeNotApplied, ""
	}
	return outcomeUnknown, ""
}

// failedBeforeSending reports whether err comes from a dial or a TLS handshake. In both cases the
// request was not sent.
func failedBeforeSending(err error) bool {
	var opErr *net.OpError
	var certErr *tls.CertificateVerificationError
	var recordErr tls.RecordHeaderError // the server does not use TLS
	dialFailed := errors.As(err, &opErr) && opErr.Op == "dial"
	return dialFailed || errors.As(err, &certErr) || errors.As(err, &recordErr)
}

// permanentError is a failure to fetch the topology or to connect that a retry cannot fix.
type permanentError struct{ err error }

func (e *permanentError) Error() string { return e.err.Error() }
func (e *permanentError) Unwrap() error { return e.err }

// isPermanent reports whether err is or wraps a permanentError.
func isPermanent(err error) bool {
	_, ok := errors.AsType[*permanentError](err)
	return ok
}
