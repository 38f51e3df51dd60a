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
