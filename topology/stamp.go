package topology

// Stamp is the logical timestamp of a write. Send it to the replicas with the write, and store it with the value.
// All nodes agree on the order of two stamps, so use [Stamp.After] to decide which value of a key is newer.
type Stamp struct {
	// Partition is the index of the key's partition.
	Partition int
	// Epoch is the primary's epoch, and Sequence increases with each of the primary's writes.
	Epoch, Sequence uint64
	// Version is the Partition.Version at which the write started. A replica must have applied that version of the
	// topology before it accepts the write.
	Version uint64
}

// After reports whether s is newer than other. Both stamps must belong to the same partition.
func (s Stamp) After(other Stamp) bool {
	return s.Epoch > other.Epoch || (s.Epoch == other.Epoch && s.Sequence > other.Sequence)
}
