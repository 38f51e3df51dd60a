package protocol

import "github.com/skshohagmiah/clusterkit/replica/internal/replog"

// CachedRead is a read of one key from the row cache of the caller's own node. It has no encoding. Unlike a Request, it
// is small enough to be passed by value, so that a read needs no allocation.
type CachedRead struct {
	Key Key
	// These fields are as in Request. The partition must be that of the key.
	Partition, PartitionCount int
	TopologyVersion           uint64
	ValueLimit                int
	After                     replog.Position
	// Stale selects OpGetStale instead of OpGet.
	Stale bool
	// PrimaryOnly means that the table uses primary-only acknowledgement.
	PrimaryOnly bool
}
