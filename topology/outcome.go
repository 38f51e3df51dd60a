package topology

import (
	"errors"
	"fmt"
	"slices"
)

// What can become of an operation besides success. Every layer returns these,
// from the state machine to the HTTP API and its clients; test them with errors.Is.
var (
	// ErrInvalid: refused for what it asks; nothing was done.
	ErrInvalid = errors.New("clusterkit: invalid operation")
	// ErrNotFound is the ErrInvalid of an operation on what does not exist.
	ErrNotFound error = &kindError{kind: ErrInvalid, says: errors.New("clusterkit: not found")}
	// ErrConflict: it met another state than it was meant for; nothing was done.
	// Look at the state, and ask again if it still makes sense.
	ErrConflict = errors.New("clusterkit: the state has changed")
	// ErrNotPrimary: the node does not own the partition, or not any more.
	ErrNotPrimary = errors.New("clusterkit: this node is not the partition's primary")
	// ErrUnavailable: nobody could be reached who may do it; nothing was done.
	// Asking again a little later helps.
	ErrUnavailable = errors.New("clusterkit: unavailable, and nothing was done")
	// ErrUnknown: it may or may not have been done. Operations are idempotent: ask
	// again.
	ErrUnknown = errors.New("clusterkit: the outcome of the operation is unknown")
)

// NotLeaderError is the ErrUnavailable of a node that does not lead.
type NotLeaderError struct {
	// Leader is the RaftAddr of the leader, or "" when it is not known.
	Leader string
}

// Error says who is to be asked.
func (e *NotLeaderError) Error() string {
	if e.Leader == "" {
		return "this node does not lead, and knows of no leader"
	}
	return "this node does not lead: ask " + e.Leader
}

// Unwrap makes it an ErrUnavailable.
func (e *NotLeaderError) Unwrap() error { return ErrUnavailable }

// OutcomeKind names what became of an operation. The names travel between nodes.
type OutcomeKind string

const (
	// OutcomeUnchanged: all is as the operation asks for already.
	OutcomeUnchanged OutcomeKind = ""
	// OutcomeChanged: it changed the topology.
	OutcomeChanged OutcomeKind = "changed"
	// The others are the errors above.
	OutcomeInvalid     OutcomeKind = "invalid"
	OutcomeNotFound    OutcomeKind = "not_found"
	OutcomeConflict    OutcomeKind = "conflict"
	OutcomeNotPrimary  OutcomeKind = "not_primary"
	OutcomeUnavailable OutcomeKind = "unavailable"
	OutcomeUnknown     OutcomeKind = "unknown"
)

// outcomeErrors are in the order in which an error is looked at that is several of
// them: what may have been done counts first.
var outcomeErrors = []struct {
	kind OutcomeKind
	err  error
}{
	{OutcomeUnknown, ErrUnknown}, {OutcomeNotFound, ErrNotFound}, {OutcomeInvalid, ErrInvalid},
	{OutcomeNotPrimary, ErrNotPrimary}, {OutcomeConflict, ErrConflict}, {OutcomeUnavailable, ErrUnavailable},
}

// KindOf returns the kind of an error of an operation; false for any other error.
func KindOf(err error) (OutcomeKind, bool) {
	for _, o := range outcomeErrors {
		if errors.Is(err, o.err) {
			return o.kind, true
		}
	}
	return "", false
}

// Err returns the error of that kind; nil for an operation that was done.
func (k OutcomeKind) Err() error {
	for _, o := range outcomeErrors {
		if o.kind == k {
			return o.err
		}
	}
	return nil
}

// Errorf returns an error of that kind that says nothing but its own words.
func (k OutcomeKind) Errorf(format string, args ...any) error {
	return &kindError{kind: k.Err(), says: fmt.Errorf(format, args...)}
}

type kindError struct{ kind, says error }

func (e *kindError) Error() string   { return e.says.Error() }
func (e *kindError) Unwrap() []error { return []error{e.kind, e.says} }

// Outcome says what became of one command.
type Outcome struct {
	Kind OutcomeKind `json:"kind,omitempty"`
	// Reason says why it changed nothing; for people.
	Reason string `json:"reason,omitempty"`
}

// Changed reports whether the command changed the topology.
func (o Outcome) Changed() bool { return o.Kind == OutcomeChanged }

// Err returns why the command was not carried out; nil when it was, or when all was
// as it asks for already.
func (o Outcome) Err() error {
	if err := o.Kind.Err(); err != nil {
		return fmt.Errorf("%w: %s", err, o.Reason)
	}
	return nil
}

func changed() Outcome                 { return Outcome{Kind: OutcomeChanged} }
func unchanged(reason string) Outcome  { return Outcome{OutcomeUnchanged, reason} }
func conflict(reason string) Outcome   { return Outcome{OutcomeConflict, reason} }
func refuse(reason string) Outcome     { return Outcome{OutcomeInvalid, reason} }
func missing(what string) Outcome      { return Outcome{OutcomeNotFound, "no such " + what} }
func notPrimary(reason string) Outcome { return Outcome{OutcomeNotPrimary, reason} }

// Result is what became of a committed entry.
type Result struct {
	// Index is the Raft index at which the entry was applied.
	Index uint64 `json:"index"`
	// Outcomes has one element per command.
	Outcomes []Outcome `json:"outcomes"`
}

// Changed reports whether any command changed the topology.
func (r Result) Changed() bool { return slices.ContainsFunc(r.Outcomes, Outcome.Changed) }

// Err returns the error of the first command that was not carried out.
func (r Result) Err() error {
	for _, o := range r.Outcomes {
		if err := o.Err(); err != nil {
			return err
		}
	}
	return nil
}
