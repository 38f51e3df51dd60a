package clusterkit

import (
	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Errors about the state of the node. Test for them with errors.Is.
var (
	// ErrNotReady means that the node has not received a topology yet. Retry, or call WaitReady.
	// It also matches ErrUnavailable.
	ErrNotReady = node.ErrNotReady
	// ErrStarted means that Start was already called.
	ErrStarted = node.ErrStarted
	// ErrStopped means that Stop was called or that the node failed; see ClusterKit.Err.
	// It also matches ErrUnavailable.
	ErrStopped = node.ErrStopped
	// ErrRefused means that the cluster rejected this node. The message gives the cause and the fix.
	ErrRefused = node.ErrRefused
	// ErrIncompatibleVersion means that this release does not support the version of the cluster or
	// of DataDir. Keep DataDir, and start the node with the release that the message asks for.
	// It also matches ErrInvalid.
	ErrIncompatibleVersion = topology.ErrIncompatibleVersion
	// ErrLeft means that the node has left its cluster permanently, through Leave or an operator's
	// command. It does not rejoin after a restart. The message explains how to add it again.
	ErrLeft = node.ErrLeft
	// ErrShutdownIncomplete means that Stop or Shutdown did not wait for some of the node's work, such as
	// the hooks that flush a partition before another node takes over. The node stops regardless.
	ErrShutdownIncomplete = node.ErrShutdownIncomplete
	// ErrCompacted means that Watch was given a version that the node no longer retains.
	ErrCompacted = node.ErrCompacted
)

// Errors about the outcome of an operation. Test for them with errors.Is. Packages client and
// replica use the same values for ErrUnavailable and ErrUnknown. An error that matches ErrUnknown
// matches none of the others, and neither ErrStopped nor ErrNotReady.
var (
	// ErrInvalid means that an argument is invalid. The operation had no effect.
	ErrInvalid = topology.ErrInvalid
	// ErrNotFound means that a node or partition does not exist. It also matches ErrInvalid.
	ErrNotFound = topology.ErrNotFound
	// ErrConflict means that the current state does not allow the operation, which had no effect.
	// Check the state before you retry.
	ErrConflict = topology.ErrConflict
	// ErrNotPrimary means that this node does not own the partition.
	ErrNotPrimary = topology.ErrNotPrimary
	// ErrUnavailable means that no Raft leader or primary could execute the operation.
	// It had no effect, so a retry is safe.
	ErrUnavailable = topology.ErrUnavailable
	// ErrUnknown means that the operation may or may not have taken effect. A retry is safe if
	// the operation is idempotent, as all Admin operations are.
	ErrUnknown = topology.ErrUnknown
)
