package stats

import "github.com/skshohagmiah/clusterkit/replica/internal/protocol"

// This file counts requests into the node's load.Meter, by which the planner moves primary roles. The meter therefore
// gets only the application's work that would move with the role. Like counters.go, it does not allocate.

// isLoad reports whether a finished request counts toward the load of its partition.
func (m *Measurement) isLoad(op protocol.Op, failure failure) bool {
	switch {
	case m.operation == operationWatch, m.operation == operationGetStale:
		return false // A watch mostly waits, and any replica serves a stale read.
	case op == protocol.OpExport, m.table.id == tableID{}:
		return false // A backup, or a request without a table of the catalog, such as the writes of a restore.
	}
	// A client must not move roles, or make a key look busy, with requests that it may not send.
	return failure != failureDenied && failure != failureInvalid
}

// countLoad counts a request for a partition, if its routing is current and this node is the primary.
func (c *Counters) countLoad(partition, partitionCount int, key string) {
	partitions := c.view.Topology().Partitions
	if partitionCount == len(partitions) && partition < partitionCount && partitions[partition].Primary == c.self {
		c.meter.Count(partition, key)
	}
}

// loadKey returns the key of a valid request, or its hash tag if it has one. It returns "" for a scan, and for a batch
// whose first and last keys have no common tag.
func loadKey(request *protocol.Request) string {
	first, last := request.Write.Scope.Name, request.Write.Scope.Name
	if keys := request.Keys; len(keys) > 0 {
		first, last = keys[0].Name, keys[len(keys)-1].Name
	} else if mutations := request.Write.Mutations; len(mutations) > 0 {
		first, last = mutations[0].Key.Name, mutations[len(mutations)-1].Key.Name
	}
	hashed, _ := protocol.HashTag(first)
	if last != first {
		if other, _ := protocol.HashTag(last); other != hashed {
			return ""
		}
	}
	return hashed
}
