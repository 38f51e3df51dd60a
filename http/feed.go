package http

import (
	"reflect"
	"strconv"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/httpjson"
	"github.com/skshohagmiah/clusterkit/topology"
)

// eventFeed is the state that all event streams of a handler share. It counts the open streams. It
// also caches the last snapshot and the last delta, so that streams at the same version share one
// encoding.
type eventFeed struct {
	streams longRequests

	lastSnapshot, lastDelta atomic.Pointer[encodedEvent]
}

// encodedEvent is the encoded event that takes a client from before to after.
type encodedEvent struct {
	before, after *topology.Topology
	bytes         []byte
}

// encode returns the encoded event that takes a client from before to after. The event is a snapshot
// if before is nil or belongs to another cluster. The caller must not modify the result.
func (f *eventFeed) encode(before, after *topology.Topology) []byte {
	if before != nil && before.ClusterID != after.ClusterID {
		before = nil
	}
	cached := &f.lastDelta
	if before == nil {
		cached = &f.lastSnapshot
	}
	if e := cached.Load(); e != nil && e.before == before && e.after == after {
		return e.bytes
	}
	e := &encodedEvent{before: before, after: after}
	e.bytes = encodeSSE(strconv.FormatUint(after.Version, 10), "topology", newTopologyEvent(before, after))
	cached.Store(e)
	return e.bytes
}

// newTopologyEvent returns the delta from before to after, or a snapshot of after if before is nil.
func newTopologyEvent(before, after *topology.Topology) httpjson.TopologyEvent {
	config := after.Config
	event := httpjson.TopologyEvent{
		Version: after.Version, Snapshot: before == nil,
		Cluster: httpjson.EventCluster{
			ID: after.ClusterID, Name: config.ClusterName,
			PartitionCount: config.PartitionCount, ReplicationFactor: config.ReplicationFactor,
		},
		Nodes: []httpjson.NodeRecord{}, Partitions: []httpjson.Partition{},
	}
	if before == nil {
		before = &topology.Topology{}
	}
	event.Since = before.Version
	for _, n := range after.Nodes {
		// A topology restored from a Raft snapshot shares no pointers with its predecessor, so nodes with
		// different pointers must be compared by value.
		old := before.Node(n.ID)
		if old != n && (old == nil || !reflect.DeepEqual(*old, *n)) {
			event.Nodes = append(event.Nodes, newNodeRecord(n))
		}
	}
	for _, n := range before.Nodes {
		if after.Node(n.ID) == nil {
			event.RemovedNodes = append(event.RemovedNodes, n.ID)
		}
	}
	for _, change := range topology.Diff(before, after) {
		event.Partitions = append(event.Partitions, describePartition(after, change.After))
	}
	return event
}
