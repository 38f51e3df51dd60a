package clustertest

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// absent is the value that a delete writes, and that a read of a missing key returns.
const absent = ""

// operation is one call of Store.Write, Read or Delete.
type operation struct {
	key, value string
	isRead     bool
	node       int
	err        error
	// began and ended order all operations, which virtual time cannot do. ended is 0 while the call is in flight.
	began, ended int

	// The remaining fields only explain a failure.
	at, took time.Duration
	event    event
	// before and after are the key's partition when the call began and when it ended.
	before, after *clusterkit.Partition
}

// precedes reports whether o had succeeded when the other began. A failed write precedes nothing, because it may
// still take effect.
func (o *operation) precedes(other *operation) bool {
	return o.ended != 0 && o.err == nil && o.ended < other.began
}

// history is the operations of one key, in the order in which they began.
//
// It demands less than linearizability, which the rules of docs/own-protocol.md do not give: a write that is in flight
// or has failed may be on only some replicas, so reads may alternate between it and the value before.
// Only compareReplicas demands that this ends.
type history []*operation

// allows reports whether a successful read has returned a value that nothing had replaced when the read began.
func (h history) allows(read *operation) bool {
	return slices.ContainsFunc(h.sources(read), func(write *operation) bool { return h.replacer(write, read) == nil })
}

// sources returns the writes that a read may have got its value from. A key begins as if it had been deleted.
func (h history) sources(read *operation) (writes []*operation) {
	if read.value == absent {
		writes = append(writes, &operation{began: -2, ended: -1})
	}
	for _, o := range h {
		if !o.isRead && o.value == read.value && o.began < read.ended {
			writes = append(writes, o)
		}
	}
	return writes
}

// replacer returns an operation which proves that a write had been replaced before a read began, or nil. That is the
// first write between the two. If there is none, it is an earlier read which showed that a concurrent write had won.
func (h history) replacer(write, read *operation) (proof *operation) {
	for _, o := range h {
		switch {
		case !write.precedes(o) || !o.precedes(read):
		case !o.isRead:
			return o
		case o.value != write.value && h.isSettled(o):
			proof = o
		}
	}
	return proof
}

// isSettled reports whether the value of a read had been acknowledged when the read began.
func (h history) isSettled(read *operation) bool {
	return !slices.ContainsFunc(h.sources(read), func(write *operation) bool { return !write.precedes(read) })
}
