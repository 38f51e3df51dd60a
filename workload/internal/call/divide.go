package call

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/workload/internal/hold"
)

// observation is what a node knows when it chooses the owners of items. Its methods are pure.
type observation struct {
	self     string
	topology *topology.Topology
	function topology.Workload
	hasLease bool
	// isStopping means that the node has given up its lease, and hasStopped that it expects no further topology.
	isStopping, hasStopped bool
	// refusal returns an error if the partition is waiting for the caller; see package revocation.
	refusal func(t *topology.Topology, partition int) error
}

// destination says where items go. It has either an owner or a reason.
type destination struct {
	owner  string
	reason error
	// timeout is how long the items may wait if this attempt fails.
	timeout time.Duration
}

// divide returns at least one batch. It keeps the order of the items within each, and replaces the items of a query
// that stand for several partitions.
func (o *observation) divide(items []*Item) (batches []batch) {
	t := o.topology
	switch {
	case o.hasStopped:
		return []batch{{destination: destination{reason: ownership.ErrStopped}, topology: t, items: items}}
	case !t.Bootstrapped():
		to := destination{reason: ownership.ErrNotReady, timeout: hold.OwnerTimeout}
		return []batch{{destination: to, topology: t, items: items}}
	case items[0].Key == "":
		items = splitItems(items, len(t.Partitions))
	}
	locator := hold.Locator(t, len(t.Partitions))
	if len(items) == 1 {
		p := t.Partitions[partitionOf(items[0], &locator)]
		return []batch{{destination: o.destinationOf(p), topology: t, lane: p.Index, items: items}}
	}
	batchOf := make([]int32, len(t.Partitions)) // by partition: the index of its batch plus 1, or 0
	for _, item := range items {
		index := partitionOf(item, &locator)
		if batchOf[index] == 0 {
			to := o.destinationOf(t.Partitions[index])
			found := slices.IndexFunc(batches, func(b batch) bool { return b.destination == to })
			if found < 0 {
				share := make([]*Item, 0, min(len(items), 2*len(items)/len(t.Nodes)))
				found = len(batches)
				batches = append(batches, batch{destination: to, topology: t, lane: index, items: share})
			}
			batchOf[index] = int32(found + 1) //#nosec G115 -- about the number of nodes
		}
		b := &batches[batchOf[index]-1]
		b.items = append(b.items, item)
	}
	return batches
}

// destinationOf returns where the items of a partition go.
func (o *observation) destinationOf(p *topology.Partition) destination {
	primary := o.topology.Node(p.Serving())
	switch {
	case !o.hasLease && !o.isStopping:
		// The node may be in a network partition. An item that it sent now would have an unknown outcome.
		return destination{reason: errNoLease, timeout: hold.OwnerTimeout}
	case o.isStopping && (p.Primary == "" || (p.Primary == o.self && p.InSync() < 2)):
		return destination{reason: errStopping}
	case primary != nil && primary.Declares(o.function):
		return destination{owner: primary.ID, timeout: hold.OwnerTimeout}
	case primary != nil:
		return destination{reason: errUndeclared, timeout: hold.OwnerTimeout}
	}
	if err := o.refusal(o.topology, p.Index); err != nil {
		return destination{reason: err}
	}
	if p.Primary != "" {
		return destination{reason: errMoving, timeout: hold.TimeToServe(o.topology, p)}
	}
	return destination{reason: errNoPrimary, timeout: hold.OwnerTimeout}
}

func partitionOf(item *Item, locator *ring.Locator) int {
	if item.Key == "" {
		return item.partition
	}
	return locator.Locate(item.Key)
}

// splitItems returns the items of a query for a number of partitions, which is a multiple of that of each given item.
func splitItems(items []*Item, partitions int) (split []*Item) {
	for _, item := range items {
		if item.partitions == partitions {
			split = append(split, item)
			continue
		}
		item.parts = make([]Item, partitions/item.partitions)
		for i := range item.parts {
			partition := item.partition + i*item.partitions
			item.parts[i] = Item{Argument: item.Argument, partition: partition, partitions: partitions}
			split = append(split, &item.parts[i])
		}
	}
	return split
}
