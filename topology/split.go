package topology

// Splitting describes a split in progress. A split doubles the number of partitions: with n partitions, partition i
// becomes partitions i and i+n, on the same nodes. The split completes when every primary has stopped writing.
type Splitting struct {
	// Session is the Raft index at which the split started.
	Session uint64
	// Remaining is the number of partitions whose primary may still be writing.
	Remaining int `json:"Left"`
}

// IsSplit reports whether the move is part of a split.
func (m *Move) IsSplit() bool { return m.RoleOnly && m.From == m.To }

// IsSplitOf reports whether zero or more splits turn count partitions into c.PartitionCount partitions.
func (c Config) IsSplitOf(count int) bool { return isDoublingOf(c.PartitionCount, count) }

// isDoublingOf reports whether n is count times a power of two. count must not be negative.
func isDoublingOf(n, count int) bool {
	for n > count && n%2 == 0 {
		n /= 2
	}
	return n == count
}
