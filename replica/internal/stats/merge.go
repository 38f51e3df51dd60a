package stats

import (
	"cmp"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// reportResponse is a node's report, or the reason why there is none.
type reportResponse struct {
	node   *topology.Node
	report nodeReport
	err    error
}

// clusterReport is the sum of the nodes' reports. It is immutable.
type clusterReport struct {
	// TableReport has no Tables.
	tableapi.TableReport
	// catalog has the tables that existed when the nodes were asked.
	catalog []*topology.Table
	figures map[tableID]tableReport
}

// setFigures sets the sizes and the rates of a table.
func (c *clusterReport) setFigures(table *tableapi.TableStats) {
	sum := c.figures[tableID{name: table.Name, created: table.Created}]
	table.Keys = sum.Keys
	table.Bytes = sum.Bytes
	table.SizeOutdated = sum.SizeOutdated
	table.LogBytes = sum.LogBytes
	table.Watchers = sum.Watchers
	table.RequestsPerSecond = sum.ReadsPerSecond + sum.WritesPerSecond
	table.ReadsPerSecond = sum.ReadsPerSecond
	table.WritesPerSecond = sum.WritesPerSecond
	table.ErrorsPerSecond = sum.ErrorsPerSecond
	table.P99Seconds = sum.Latency.quantile(0.99)
	if sum.Reconcile != nil {
		table.Reconcile = new(*sum.Reconcile)
	}
}

// mergeReports adds up the responses of the nodes, which are sorted by ID.
func mergeReports(t *topology.Topology, responses []reportResponse) *clusterReport {
	merged := tableapi.NewTableReport()
	merged.Copies = mergeCopies(t, responses)
	for index, p := range t.Partitions {
		partition := tableapi.PartitionStats{ID: p.ID, Index: index}
		merged.Partitions = append(merged.Partitions, partition)
	}
	figures := make(map[tableID]tableReport)
	for _, response := range responses {
		id, report := response.node.ID, &response.report
		if response.err != nil {
			merged.Unreachable = append(merged.Unreachable, tableapi.MissingNode{ID: id, Error: response.err.Error()})
			continue
		}
		merged.WindowSeconds = max(merged.WindowSeconds, report.WindowSeconds)
		node := report.Node
		node.ID = id
		merged.Nodes = append(merged.Nodes, node)
		for _, table := range report.Tables {
			key := tableID{name: table.Name, created: table.Created}
			table.add(figures[key])
			figures[key] = table
		}
		addPartitions(merged.Partitions, report.Partitions)
	}
	return &clusterReport{TableReport: merged, catalog: t.Tables, figures: figures}
}

func (t *tableReport) add(other tableReport) {
	t.Keys += other.Keys
	t.Bytes += other.Bytes
	t.LogBytes += other.LogBytes
	t.Watchers += other.Watchers
	t.ReadsPerSecond += other.ReadsPerSecond
	t.WritesPerSecond += other.WritesPerSecond
	t.ErrorsPerSecond += other.ErrorsPerSecond
	t.Latency = t.Latency.plus(other.Latency)
	t.SizeOutdated = t.SizeOutdated || other.SizeOutdated
	t.Reconcile = mergeBacklogs(t.Reconcile, other.Reconcile)
}

// mergeBacklogs returns the backlog of two nodes. During a rollout, one of them may have no Reconcile function.
func mergeBacklogs(a, b *tableapi.ReconcileBacklog) *tableapi.ReconcileBacklog {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	return &tableapi.ReconcileBacklog{
		QueuedKeys: a.QueuedKeys + b.QueuedKeys, OldestWaitSeconds: max(a.OldestWaitSeconds, b.OldestWaitSeconds),
	}
}

// addPartitions adds one node's figures to sums, which has every partition in index order.
func addPartitions(sums, partitions []tableapi.PartitionStats) {
	for _, partition := range partitions {
		if partition.Index < 0 || partition.Index >= len(sums) {
			continue // The node has applied a split earlier than this one.
		}
		sum := &sums[partition.Index]
		// During a change of the primary, two nodes may report the size.
		sum.Keys = max(sum.Keys, partition.Keys)
		sum.Bytes = max(sum.Bytes, partition.Bytes)
	}
}
