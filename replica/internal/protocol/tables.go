package protocol

// Tables yields the table of each key, range, read and mutation that the request uses. Names may repeat.
func (r *Request) Tables(yield func(name string) bool) {
	for _, key := range r.Keys {
		isTagLock := r.Op == OpGetForUpdate && key.IsTagScope()
		if !isTagLock && !yield(key.Table) {
			return
		}
	}
	if (r.Op == OpScan || r.Op == OpChanges) && !yield(r.Range.Table) {
		return
	}
	if (r.Write.IsCheck() || r.Write.ChangesLog()) && !yield(r.Write.Scope.Table) {
		return
	}
	for i := range r.Write.Reads {
		if !yield(r.Write.Reads[i].Key.Table) {
			return
		}
	}
	for i := range r.Write.Mutations {
		if !yield(r.Write.Mutations[i].Key.Table) {
			return
		}
	}
}

// MarkBlind notes that by the topology with the given version, the sender has all fields that the members declare.
// The write conflicts if a field has been added since. The version 0 is no mark.
//
// A mark uses a field that is otherwise unused, so a node of release 0.1.0 ignores it. Write.MarkBlind is for a write
// without Reads, and Mutation.MarkBlind for a mutation without a condition.
func (w *Write) MarkBlind(topologyVersion uint64) { w.ReadEpoch = topologyVersion }

// MarkBlind is Write.MarkBlind for one mutation.
func (m *Mutation) MarkBlind(topologyVersion uint64) { m.Revision = topologyVersion }

// IsBlindTo reports whether the write has a mark from before the given topology version.
func (w *Write) IsBlindTo(topologyVersion uint64) bool {
	isOlder := func(mark uint64) bool { return mark != 0 && mark < topologyVersion }
	for i := range w.Mutations {
		m := &w.Mutations[i]
		if (m.Condition == Always && isOlder(m.Revision)) || (len(w.Reads) == 0 && isOlder(w.ReadEpoch)) {
			return true
		}
	}
	return false
}

// FormatSum is a checksum of the topology.Table.FormatID of each table in Request.Tables. The zero value covers
// no table.
type FormatSum uint64

// Plus returns the checksum with one more table.
func (s FormatSum) Plus(formatID uint32) FormatSum { return 31*s + FormatSum(formatID) + 1 }

// Export is a position in the snapshot of a partition. The zero value opens a new snapshot.
type Export struct {
	Snapshot uint64
	// From is the position in a snapshot of all tables.
	From []byte
	// Machine, unless it is empty, selects the archive of that state machine instead. Offset is the position in it.
	Machine string
	Offset  uint64
}
