package fsm

import (
	"errors"
	"fmt"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// NotLeaderError reports that a request reached a node that is not the Raft leader. It matches
// [topology.ErrUnavailable].
type NotLeaderError struct {
	// Leader is the RaftAddr of the leader, or "" when it is not known.
	Leader string
}

// Error returns a message that names the leader, if one is known.
func (e *NotLeaderError) Error() string {
	if e.Leader == "" {
		return "this node is not the leader, and no leader is known"
	}
	return "this node is not the leader: send the request to " + e.Leader
}

// Unwrap returns [topology.ErrUnavailable].
func (e *NotLeaderError) Unwrap() error { return topology.ErrUnavailable }

// OutcomeKind classifies the result of an operation. Its values are sent between nodes and stored in snapshots, so
// they must not change.
type OutcomeKind string

const (
	// OutcomeUnchanged means that the topology was already in the requested state.
	OutcomeUnchanged OutcomeKind = ""
	// OutcomeChanged means that the operation changed the topology.
	OutcomeChanged OutcomeKind = "changed"
)

// Each of these outcomes corresponds to the error of the same name.
const (
	OutcomeInvalid     OutcomeKind = "invalid"
	OutcomeNotFound    OutcomeKind = "not_found"
	OutcomeConflict    OutcomeKind = "conflict"
	OutcomeNotPrimary  OutcomeKind = "not_primary"
	OutcomeUnavailable OutcomeKind = "unavailable"
	OutcomeUnknown     OutcomeKind = "unknown"

	OutcomeIncompatibleVersion OutcomeKind = "incompatible_version"
)

// outcomeErrors maps outcome kinds to errors. If an error matches several, the first match wins. ErrUnknown comes
// first, because a caller must never assume that such an operation had no effect.
var outcomeErrors = []struct {
	kind OutcomeKind
	err  error
}{
	{OutcomeUnknown, topology.ErrUnknown},
	{OutcomeNotFound, topology.ErrNotFound},
	{OutcomeIncompatibleVersion, topology.ErrIncompatibleVersion},
	{OutcomeInvalid, topology.ErrInvalid},
	{OutcomeNotPrimary, topology.ErrNotPrimary},
	{OutcomeConflict, topology.ErrConflict},
	{OutcomeUnavailable, topology.ErrUnavailable},
}

// KindOf returns the outcome kind that corresponds to err. It returns false if err matches none of the errors in
// package topology.
func KindOf(err error) (OutcomeKind, bool) {
	for _, candidate := range outcomeErrors {
		if errors.Is(err, candidate.err) {
			return candidate.kind, true
		}
	}
	return "", false
}

// Err returns the error that corresponds to k, or nil if k is a success.
func (k OutcomeKind) Err() error {
	for _, candidate := range outcomeErrors {
		if candidate.kind == k {
			return candidate.err
		}
	}
	return nil
}

// Errorf returns an error that matches k.Err(), and no other outcome. Its message is only the formatted text.
func (k OutcomeKind) Errorf(format string, args ...any) error {
	return outcome.Mark(k.Err(), fmt.Errorf(format, args...))
}

// Outcome is the result of one command.
type Outcome struct {
	Kind OutcomeKind `json:"kind,omitempty"`
	// Reason is a human-readable explanation of why the command changed nothing.
	Reason string `json:"reason,omitempty"`
}

// Changed reports whether the command changed the topology.
func (o Outcome) Changed() bool { return o.Kind == OutcomeChanged }

// Err returns the reason why the command failed. It returns nil if the command changed the topology, or if the
// topology was already in the requested state.
func (o Outcome) Err() error {
	if err := o.Kind.Err(); err != nil {
		return fmt.Errorf("%w: %s", err, o.Reason)
	}
	return nil
}

// Reasons that several commands return.
const (
	reasonNotBootstrapped     = "the cluster is not bootstrapped"
	reasonStaleMove           = "no move with this session is in progress"
	reasonInactiveIncarnation = "this incarnation of the node is not active"
)

func changed() Outcome                 { return Outcome{Kind: OutcomeChanged} }
func unchanged(reason string) Outcome  { return Outcome{OutcomeUnchanged, reason} }
func conflict(reason string) Outcome   { return Outcome{OutcomeConflict, reason} }
func invalid(reason string) Outcome    { return Outcome{OutcomeInvalid, reason} }
func notFound(what string) Outcome     { return Outcome{OutcomeNotFound, "no such " + what} }
func notPrimary(reason string) Outcome { return Outcome{OutcomeNotPrimary, reason} }

// Result is the result of a committed entry.
type Result struct {
	// Index is the Raft index at which the entry was applied.
	Index uint64 `json:"index"`
	// Outcomes has one element per command.
	Outcomes []Outcome `json:"outcomes"`
}

// Changed reports whether any command changed the topology.
func (r Result) Changed() bool { return slices.ContainsFunc(r.Outcomes, Outcome.Changed) }

// Err returns the error of the first command that failed, or nil if none failed.
func (r Result) Err() error {
	for _, o := range r.Outcomes {
		if err := o.Err(); err != nil {
			return err
		}
	}
	return nil
}

// reasonForwardOnly is the reason for rejecting a command that would give a replica to a ForwardOnly node.
func reasonForwardOnly(nodeID string) string {
	return "node " + nodeID + " has ForwardOnly, so it takes no replicas: choose another node"
}
