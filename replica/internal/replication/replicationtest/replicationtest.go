// Package replicationtest does the disk work of a replication.Node in memory, for the tests of the engine's halves.
package replicationtest

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
)

// SegmentBytes is the size of a log segment in Config. The log of a Disk always has that much room.
const SegmentBytes = 16 << 20

// Config returns the parameters of a node that always holds its leases, and never uses group commit.
func Config(node string) replication.Config {
	return replication.Config{
		NodeID: node, HasLease: func(int, uint64) bool { return true }, SegmentBytes: SegmentBytes,
		RetainBytes: 1 << 20, SlowThreshold: 40 * time.Millisecond,
	}
}

// Disk is the log and the storage of one node. It is not safe for concurrent use.
type Disk struct {
	// Log has the encoded batches, oldest first.
	Log   [][]byte
	Store enginetest.Store
}

// Work runs the lookups, and then writes at most one log batch and one storage batch. It reports whether there was any
// work. The error is the first one of storage.
func (d *Disk) Work(n *replication.Node, lookups []replication.Lookup) (worked bool, err error) {
	for _, lookup := range lookups {
		if err := lookup.Run(d.Store); err != nil {
			return false, err
		}
		n.LookupDone(lookup)
	}
	logBatch := n.NextLogBatch()
	if logBatch != nil {
		d.Log = append(d.Log, logBatch.AppendTo(nil))
		n.LogWritten(SegmentBytes)
	}
	storageBatch := n.NextStorageBatch()
	if storageBatch != nil {
		if err := storageBatch.WriteTo(d.Store); err != nil {
			return false, err
		}
		n.StorageWritten()
	}
	return len(lookups) > 0 || logBatch != nil || storageBatch != nil, nil
}
