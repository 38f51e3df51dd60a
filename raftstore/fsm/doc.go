// Package fsm is the state machine that Raft replicates. Its state is a [topology.Topology]. The package is not
// public API.
//
// An [Entry] in the Raft log carries one or more commands. [Apply] takes a topology and a committed entry, and returns
// the next topology with one [Outcome] per command. Apply is a pure function, so all nodes that apply the same entries
// reach the same state. It performs no I/O, reads no clock, and never depends on the iteration order of a map.
//
// # An example
//
// A partition has in-sync replicas on the nodes a and b, and a is its primary in epoch 1. The leader wants to move the
// replica from b to c, but a fails during the copy:
//
//	index  command                             outcome   the partition afterwards
//	10     MoveStart{From: b, To: c}           changed   c is a learner in session 10
//	11     FailNode{Node: a}                   changed   b is the primary in epoch 2; c restarts in session 11
//	12     Ack{Node: c, Session: 10, copied}   conflict  the same: c has copied from a, and may lack writes
//	13     Ack{Node: c, Session: 11, copied}   changed   c is in-sync; the move revokes b, which is now the primary
//	14     Ack{Node: b, Session: 10, revoked}  changed   c is the primary in epoch 3; b stays, because a is still down
//
// Index 11 shows that one command has all its consequences in one commit, so no node sees a partition whose primary is
// down. Index 12 shows why delayed and duplicated commands are harmless: a command carries the incarnation, version,
// session or epoch that its proposer has observed, and has no effect if that value is stale.
//
// A command checks its preconditions, and then names what has happened. [topology.Replica.Next] and
// [topology.Move.Next] decide the next state, and only transition.go calls them. testdata/scripts has longer stories.
//
// The package also defines the encoding of log entries and snapshots, and the invariants of the state ([Check]).
package fsm
