// Package wire carries the requests of the examples sync, async and server-side. It sends them as gob over
// ClusterKit's streams, which authenticate the sender. Concurrent requests to one node travel in one batch.
package wire

import (
	"cmp"
	"errors"
)

// Protocol is the name of the streams. A client's role must list it in ClientRole.Streams.
const Protocol = "kv"

// ErrStale means that the partition has changed since the sender looked it up. The sender tries again.
var ErrStale = errors.New("the partition's nodes have changed: try again")

// Record is one version of a key. The zero Record is older than all others.
type Record struct {
	Key, Value string
	// Exists is false after a delete. Such a tombstone keeps an older value from coming back with a copy.
	Exists bool
	// Epoch is the fencing token of the primary that wrote the record, or 0 in sync, which needs no primary.
	Epoch uint64
	// Version orders the writes of the key within an epoch.
	Version int64
}

// Newer reports whether r replaces old. The contents break a tie, so that all nodes choose the same record.
func (r Record) Newer(old Record) bool {
	order := cmp.Or(cmp.Compare(r.Epoch, old.Epoch), cmp.Compare(r.Version, old.Version),
		cmp.Compare(r.Value, old.Value))
	return order > 0 || (order == 0 && r.Exists && !old.Exists)
}

// messageBytes is the size at which a message is full. A much larger one would take so long that a node seems silent.
const messageBytes = 256 << 10

func sizeOf(records ...Record) (bytes int) {
	for _, record := range records {
		bytes += len(record.Key) + len(record.Value)
	}
	return bytes
}

// Chunks divides records into subslices that each fill one message.
func Chunks(records []Record) (chunks [][]Record) {
	start, bytes := 0, 0
	for i, record := range records {
		bytes += sizeOf(record)
		if bytes >= messageBytes || i == len(records)-1 {
			chunks = append(chunks, records[start:i+1])
			start, bytes = i+1, 0
		}
	}
	return chunks
}

// Op is the kind of a request.
type Op uint8

// Clients may send only Get and Put.
const (
	Get       Op = iota // read Record.Key
	Put                 // store Record
	Replicate           // store Batch, which comes from the primary of Epoch
	Fetch               // read all records of Partition
)

// Request is an operation on one partition.
type Request struct {
	Op        Op
	Partition string
	// Topology is the version of the topology in which the sender has chosen the receiver.
	Topology uint64
	Record   Record
	// Limit makes Get cut a longer value to one byte above it, which shows that it is too large. 0 means no limit.
	Limit int
	Epoch uint64
	Batch []Record
}

// Response is the result of a request.
type Response struct {
	// Record answers Get and Put. After a Put it is zero, unless the node has kept a newer version.
	Record Record
	// Batch answers Fetch.
	Batch []Record
}

// frame is a response on the wire. A large Batch takes several frames.
type frame struct {
	Response
	More  bool
	Error string
}
