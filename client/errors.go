package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"github.com/skshohagmiah/clusterkit/topology"
)

var (
	// ErrUnavailable: no attempt succeeded, and none may have been carried
	// out. The text says what each of the last ones met.
	ErrUnavailable = topology.ErrUnavailable
	// ErrUnknown: a write may or may not have been carried out.
	ErrUnknown = topology.ErrUnknown
	// ErrClosed: Close was called.
	ErrClosed = errors.New("client: closed")
	// ErrNoMap: no seed has answered with a map within the context.
	ErrNoMap = errors.New("client: no node answers with a map of the cluster")
	// ErrIncompatible: the cluster hashes keys in a way, or has a map of a
	// form, that this version does not know. ErrNoMap wraps it.
	ErrIncompatible = errors.New("client: the map is not one that this version can route by: upgrade the client")
)

// NotPrimary says that the node that was asked is not the primary, and did
// nothing. hint is the ID or the address of the node that is, as far as the
// one that was asked knows; "" when it does not.
func NotPrimary(hint string) error {
	err := errors.New("client: the node is not the primary")
	if hint != "" {
		err = fmt.Errorf("%w: ask %s", err, hint)
	}
	return &judged{moved, hint, err}
}

// NotDone says that an attempt failed with err before it had any effect:
// trying again, there or elsewhere, is safe even for a write.
func NotDone(err error) error { return &judged{safe, "", err} }

// Final says that an attempt was answered, and that the answer is err: it is
// returned as it is, no other attempt is made, and no node is blamed. A key
// that does not exist is of this kind.
func Final(err error) error { return &judged{done, "", err} }

// judged is an attempt's error with what it says of the attempt.
type judged struct {
	verdict verdict
	hint    string // whom to ask, of moved
	err     error
}

func (e *judged) Error() string { return e.err.Error() }
func (e *judged) Unwrap() error { return e.err }

// verdict is what an attempt's error says.
type verdict uint8

const (
	// done: there is an answer.
	done verdict = iota
	// moved: the node is not the primary; it is well and nothing was done.
	moved
	// safe: nothing was done.
	safe
	// unsure: it may have been done.
	unsure
)

// judge sorts an attempt's error. A dial or a handshake that failed sent nothing.
func judge(err error) (v verdict, hint string) {
	if by, ok := errors.AsType[*judged](err); ok {
		return by.verdict, by.hint
	}
	switch {
	case err == nil:
		return done, ""
	case notSent(err):
		return safe, ""
	}
	return unsure, ""
}

// notSent reports whether no connection came about, so that nothing was sent.
func notSent(err error) bool {
	var op *net.OpError
	var certificate *tls.CertificateVerificationError
	var record tls.RecordHeaderError // the other side speaks no TLS
	return errors.As(err, &op) && op.Op == "dial" || errors.As(err, &certificate) || errors.As(err, &record)
}

// permanentError is an answer of a node that asking again will not change.
type permanentError struct{ err error }

func (e *permanentError) Error() string { return e.err.Error() }
func (e *permanentError) Unwrap() error { return e.err }
