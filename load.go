package clusterkit

// ReportLoad adds a cost to the load of a key, so that the planner can give its partition a less busy node.
//
// Routes, tables, caches and state machines already count 1 for each request that they serve. Call ReportLoad for work
// that they do not see, or that is much heavier than a request:
//
//	ck.ReportLoad(tenant, float64(len(batch))) // a job has processed a batch
//	ck.ReportLoad(tenant, 50)                  // this request has cost as much as 50 others
//
// The unit of cost is one ordinary request, because all kinds of load add up. A cluster with less than 1 a second for
// each node counts as idle. Report only work that moves with the primary of the key. Any node may report it.
//
// The key selects its partition as in [ClusterKit.GetPartition]. For a table, or a route with [WithHashTags], pass
// the hash tag if the key has one. A job that works on a whole partition can call [ClusterKit.ReportPartitionLoad].
//
// ReportLoad is safe for concurrent use, does not block or allocate, and does not retain key. It ignores a cost that
// is not a positive number, and any call before the node has learned the topology. The resolution of cost is 0.001,
// and its limit is 1e9.
func (c *ClusterKit) ReportLoad(key string, cost float64) {
	if _, p := c.node.Ownership.Locate(key); p != nil {
		c.node.Ownership.Meter().Add(p.Index, key, cost)
	}
}

// ReportPartitionLoad is [ClusterKit.ReportLoad] for work that has no single key, such as that of a job of
// [ClusterKit.RunOnPrimary]. partition is an index, like FencingToken.Partition. One that does not exist is ignored.
func (c *ClusterKit) ReportPartitionLoad(partition int, cost float64) {
	c.node.Ownership.Meter().Add(partition, "", cost)
}
