package disk

import "github.com/hashicorp/raft"

// Position identifies an entry of the Raft log.
type Position struct{ Index, Term uint64 }

// After reports whether a log that ends at p is more up to date than one that ends at q.
func (p Position) After(q Position) bool {
	return p.Term > q.Term || (p.Term == q.Term && p.Index > q.Index)
}

// Covers reports whether a snapshot that ends at p includes a leader's entry at q.
//
// The index would suffice, if it were not for an offline recovery. Its two survivors each write a snapshot of their
// own. The one with the later term then leads. It may have the lower index if the other has repeated the recovery.
func (p Position) Covers(q Position) bool { return p.Index >= q.Index && p.Term >= q.Term }

// Has reports whether the log contains the entry at p.
func (l *Log) Has(p Position) bool {
	var entry raft.Log
	return l.ReadEntry(p.Index, &entry) == nil && entry.Term == p.Term
}
