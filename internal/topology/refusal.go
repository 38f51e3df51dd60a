package topology

import (
	"fmt"
	"strings"
)

// WriteRefusal counts the partitions that refuse writes. The zero value means that every partition accepts them.
//
// For example, suppose that two of five nodes fail, with three replicas of each partition. Every partition still has a
// primary. But those that had replicas on both nodes have one left, and a write needs two.
type WriteRefusal struct {
	// Offline is the number of partitions that have lost their primary. They refuse reads too.
	Offline int `json:"offline"`
	// TooFewInSync is the number of partitions that have a primary, but fewer in-sync replicas than
	// [Topology.MinInSyncReplicas]. They refuse writes. It is 0 in a cluster without stores.
	TooFewInSync int `json:"too_few_in_sync"`
}

// WriteRefusal counts the partitions among the given ones that refuse writes. Pass t.Partitions for the whole cluster.
// It skips the partitions of a new cluster that have not been placed yet. It takes O(nodes + partitions) time.
func (t *Topology) WriteRefusal(partitions ...*Partition) WriteRefusal {
	hasStores := t.HasStores()
	var refusal WriteRefusal
	for _, p := range partitions {
		switch {
		case p.Epoch == 0:
		case p.Primary == "":
			refusal.Offline++
		case hasStores && t.LacksMinimum(p):
			refusal.TooFewInSync++
		}
	}
	return refusal
}

// Count returns the number of partitions that refuse writes, for either reason.
func (r WriteRefusal) Count() int { return r.Offline + r.TooFewInSync }

// String gives the reasons, such as "2 offline, 14 with too few in-sync replicas". It is empty for the zero value.
func (r WriteRefusal) String() string {
	var reasons []string
	if r.Offline > 0 {
		reasons = append(reasons, fmt.Sprintf("%d offline", r.Offline))
	}
	if r.TooFewInSync > 0 {
		reasons = append(reasons, fmt.Sprintf("%d with too few in-sync replicas", r.TooFewInSync))
	}
	return strings.Join(reasons, ", ")
}
