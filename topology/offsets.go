package topology

import "time"

// Offsets keep the fencing tokens of a restored cluster above those of the clusters that it replaces. Only the library
// changes them, and they never decrease.
type Offsets struct {
	// Epoch is the epoch that the last restore gave to all partitions, or 0.
	Epoch uint64 `json:"epoch,omitempty"`
	// Revision is the table revision at which Epoch starts. Later epochs start above it.
	Revision uint64 `json:"revision"`
	// Clock is added to the partition clocks that tables report.
	Clock time.Duration `json:"clock"`
}
