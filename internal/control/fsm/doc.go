// Package fsm is the state machine that Raft replicates. Its state is a [topology.Topology].
//
// An [Entry] in the Raft log carries one or more commands. [Apply] takes a topology and a committed entry, and returns
// the next topology with one [Outcome] per command. Apply is a pure function, so all nodes that apply the same entries
// reach the same state. It performs no I/O, reads no clock, and never depends on the iteration order of a map.
//
// Most commands are compare-and-swap operations. A command carries the incarnation, version, session or epoch that its
// proposer observed, and has no effect if that value is stale. Delayed and duplicated commands are therefore harmless.
//
// These commands drive a move through its stages:
//
//	MoveStart ──▶ prepare ──Ack(copied)──▶ revoke ──Ack(revoked)──▶ settle ──MoveSettle──▶ done
//
// The revoke stage applies only if the source is the primary. Before the settle stage, MoveAbort or a failure of the
// target cancels the move, and the source keeps its replica.
//
// The package also defines the encoding of log entries and snapshots, the invariants of the state ([Check]),
// and a few types that the components of the control plane exchange, such as [Member] and [Lease].
package fsm
