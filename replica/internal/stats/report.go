// Package stats measures the tables of a node. [Counters] counts each request. [Reporter] adds the state of the
// engine and the storage on demand, for Prometheus and for GET /tables.
package stats

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tasks"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// ReportProtocol is the stream protocol between nodes for GET /tables. The accepting node sends one
	// nodeReport in JSON and closes the stream.
	ReportProtocol = "replica/report/1"
	// reportTimeout is how long a node waits for the reports of the others.
	reportTimeout = 2 * time.Second
	// reportMaxAge is how long a node reuses the report of the cluster.
	reportMaxAge = time.Second
	// maxReportBytes limits a nodeReport. It has room for the highest number of partitions.
	maxReportBytes = 32 << 20
)

// Host is what a Reporter needs from its node.
type Host interface {
	tablehost.View
	tablehost.Streams
}

// Reporter derives the metrics of a node and the report of its cluster. Its methods may be called concurrently.
type Reporter struct {
	host     Host
	server   *server.Server
	counters *Counters
	tasks    *tasks.Group

	loadSamples loadSamples
	sizes       sizeCache
	reports     reportCache
}

// NewReporter returns a reporter that works until the group is closed. The caller runs SampleLoad.
func NewReporter(host Host, server *server.Server, counters *Counters, group *tasks.Group) *Reporter {
	return &Reporter{host: host, server: server, counters: counters, tasks: group}
}

// nodeReport is one node's share of an api.TableReport.
type nodeReport struct {
	WindowSeconds float64       `json:"window_seconds"`
	Node          api.NodeStats `json:"node"`
	Tables        []tableReport `json:"tables"`
	// Partitions has those that the node is the primary of, or has served requests for.
	Partitions []api.PartitionStats `json:"partitions"`
	// Copies has the learners of the node's primaries.
	Copies []api.CopyStats `json:"copies,omitempty"`
	// Quarantined lists the nodes that this one keeps out of its in-sync sets.
	Quarantined []string `json:"quarantined"`
	Full        bool     `json:"full"`
	// Stalled means that writes have recently waited for a flush or a compaction.
	Stalled bool `json:"stalled"`
}

// tableReport has a histogram in the place of P99Seconds, because percentiles cannot be added.
type tableReport struct {
	api.TableStats
	Latency bucketCounts `json:"latency"`
}

// reportCache holds the latest report of the cluster.
type reportCache struct {
	refresher refresher
	report    atomic.Pointer[api.TableReport]
}

// TableReport returns the response of GET /tables. The caller must not modify it.
func (r *Reporter) TableReport(ctx context.Context) (api.TableReport, error) {
	r.reports.refresher.await(ctx, r.tasks, func() time.Duration {
		report := r.gatherReports()
		r.reports.report.Store(&report)
		return reportMaxAge
	})
	if r.tasks.Err() != nil {
		return api.TableReport{}, fmt.Errorf("%w: node %s has stopped", tableerr.ErrUnavailable, r.host.ID())
	}
	if ctx.Err() != nil {
		return api.TableReport{}, fmt.Errorf("%w: %w", tableerr.ErrUnavailable, ctx.Err())
	}
	return *r.reports.report.Load(), nil
}

// gatherReports asks all nodes for their reports, and merges them.
func (r *Reporter) gatherReports() api.TableReport {
	ctx, cancel := context.WithTimeout(r.tasks.Context(), reportTimeout)
	defer cancel()
	t := r.host.Topology()
	responses := make([]reportResponse, len(t.Nodes))
	var requests sync.WaitGroup
	for i, node := range t.Nodes {
		response := &responses[i]
		response.node = node
		switch {
		case node.ID == r.host.ID():
			requests.Go(func() { response.report = r.localReport() })
		case node.State != topology.NodeActive:
			response.err = fmt.Errorf("the node is %s", node.State)
		case !slices.Contains(node.Stores, topology.TableStore):
			response.err = errors.New("the node declares no tables")
		default:
			requests.Go(func() { response.report, response.err = r.fetchReport(ctx, node.ID) })
		}
	}
	requests.Wait()
	return mergeReports(t, responses)
}

func (r *Reporter) fetchReport(ctx context.Context, node string) (report nodeReport, _ error) {
	conn, err := r.host.DialStream(ctx, node, ReportProtocol)
	if err == nil {
		defer closeWhenDone(ctx, conn)()
		err = json.NewDecoder(io.LimitReader(conn, maxReportBytes)).Decode(&report)
	}
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("the node did not respond within %v", reportTimeout)
	}
	return report, err
}

// closeWhenDone closes conn when ctx is done or the caller calls the result.
func closeWhenDone(ctx context.Context, conn net.Conn) func() {
	closeConn := func() { _ = conn.Close() } // An incomplete report fails to decode.
	stop := context.AfterFunc(ctx, closeConn)
	return func() {
		stop()
		closeConn()
	}
}

// SendReport sends this node's report on a stream with ReportProtocol, and closes the stream.
func (r *Reporter) SendReport(conn net.Conn) {
	ctx, cancel := context.WithTimeout(r.tasks.Context(), reportTimeout)
	defer cancel()
	defer closeWhenDone(ctx, conn)()
	_ = json.NewEncoder(conn).Encode(r.localReport()) // The other node reports a failure.
}

// localReport describes this node. It takes up to sizeWait.
func (r *Reporter) localReport() nodeReport {
	sizes := r.partitionSizes()
	recent := r.recentLoad()
	status := r.engineStatus()
	storage := r.server.Storage().Stats()
	report := nodeReport{
		WindowSeconds: recent.period.Seconds(),
		Node: api.NodeStats{
			FsyncP99Seconds:       recent.logWrites.quantile(0.99),
			ReplicationLagSeconds: replicationLag(&status).Seconds(),
			QueuedBytes:           int64(status.QueuedBytes),
			DiskBytes:             storage.DiskBytes,
			DiskFreeBytes:         storage.FreeBytes,
		},
		Tables:      r.tableReports(recent, sumByTable(sizes)),
		Copies:      copiesOf(&status),
		Quarantined: status.Quarantined,
		Full:        r.server.Storage().Full(),
		Stalled:     recent.writeStalls > 0,
	}
	for index, requests := range recent.partitions {
		if requests > 0 {
			partition := api.PartitionStats{Index: index, RequestsPerSecond: recent.perSecond(requests)}
			report.Node.RequestsPerSecond += partition.RequestsPerSecond
			report.Partitions = append(report.Partitions, partition)
		}
	}
	for index, tables := range sizes {
		partition := api.PartitionStats{Index: index}
		for _, size := range tables {
			partition.Keys += size.Keys
			partition.Bytes += size.Bytes
		}
		report.Partitions = append(report.Partitions, partition)
	}
	return report
}

func (r *Reporter) tableReports(recent *load, sizes map[string]engine.Size) (reports []tableReport) {
	for _, table := range r.counters.declared {
		name := table.Name
		load := recent.tables[name]
		reports = append(reports, tableReport{Latency: load.latency, TableStats: api.TableStats{
			Name:            name,
			Codec:           table.Codec,
			TTLSeconds:      table.TTL.Seconds(),
			PrimaryOnly:     table.PrimaryOnly,
			Keys:            sizes[name].Keys,
			Bytes:           sizes[name].Bytes,
			Watchers:        r.counters.tables[name].watchers.Load(),
			ReadsPerSecond:  recent.perSecond(load.reads),
			WritesPerSecond: recent.perSecond(load.writes),
			ErrorsPerSecond: recent.perSecond(load.failures),
		}})
	}
	return reports
}

// reportResponse is a node's report, or the reason why there is none.
type reportResponse struct {
	node   *topology.Node
	report nodeReport
	err    error
}

// mergeReports adds up the responses of the nodes, which are sorted by ID.
func mergeReports(t *topology.Topology, responses []reportResponse) api.TableReport {
	merged := api.NewTableReport()
	merged.Copies = mergeCopies(t, responses)
	for index, p := range t.Partitions {
		partition := api.PartitionStats{ID: p.ID, Index: index, Primary: p.Primary}
		merged.Partitions = append(merged.Partitions, partition)
	}
	quarantinedBy := make(map[string][]string)
	for _, response := range responses {
		for _, node := range response.report.Quarantined {
			quarantinedBy[node] = append(quarantinedBy[node], response.node.ID)
		}
	}
	tables := make(map[string]tableReport)
	for _, response := range responses {
		id, report := response.node.ID, &response.report
		if response.err != nil {
			merged.Unreachable = append(merged.Unreachable, api.MissingNode{ID: id, Error: response.err.Error()})
			continue
		}
		merged.WindowSeconds = max(merged.WindowSeconds, report.WindowSeconds)
		node := report.Node
		node.ID = id
		node.Condition, node.Reason = conditionOf(response.node, report, quarantinedBy[id])
		merged.Nodes = append(merged.Nodes, node)
		for _, table := range report.Tables {
			table.add(tables[table.Name])
			tables[table.Name] = table
		}
		addPartitions(merged.Partitions, report.Partitions)
	}
	for _, name := range slices.Sorted(maps.Keys(tables)) {
		table := tables[name]
		table.RequestsPerSecond = table.ReadsPerSecond + table.WritesPerSecond
		table.P99Seconds = table.Latency.quantile(0.99)
		merged.Tables = append(merged.Tables, table.TableStats)
	}
	return merged
}

func (t *tableReport) add(other tableReport) {
	t.Keys += other.Keys
	t.Bytes += other.Bytes
	t.Watchers += other.Watchers
	t.ReadsPerSecond += other.ReadsPerSecond
	t.WritesPerSecond += other.WritesPerSecond
	t.ErrorsPerSecond += other.ErrorsPerSecond
	t.Latency = t.Latency.plus(other.Latency)
}

// addPartitions adds one node's figures to sums, which has every partition in index order.
func addPartitions(sums, partitions []api.PartitionStats) {
	for _, partition := range partitions {
		if partition.Index < 0 || partition.Index >= len(sums) {
			continue // The node has applied a split earlier than this one.
		}
		sum := &sums[partition.Index]
		sum.RequestsPerSecond += partition.RequestsPerSecond
		// During a change of the primary, two nodes may report the size.
		sum.Keys = max(sum.Keys, partition.Keys)
		sum.Bytes = max(sum.Bytes, partition.Bytes)
	}
}

// conditionOf returns the most serious condition of a node, and its reason.
func conditionOf(node *topology.Node, report *nodeReport, quarantinedBy []string) (api.NodeCondition, string) {
	switch {
	case report.Full || node.Impairment == topology.ImpairmentDiskFull:
		return api.ConditionFull, "the storage is full, so the node refuses writes that add data"
	case node.Impairment == topology.ImpairmentDiskStuck:
		return api.ConditionSlow, "the disk does not complete its reads or writes"
	case node.Impairment == topology.ImpairmentDiskSlow:
		return api.ConditionSlow, "the disk is much slower than those of the other replicas"
	case len(quarantinedBy) > 0:
		return api.ConditionSlow, "the node has delayed the commits of " + strings.Join(quarantinedBy, ", ")
	case node.Unreachable:
		return api.ConditionSlow, "most primaries cannot replicate their writes to the node"
	case report.Stalled:
		return api.ConditionSlow, "writes wait for the storage to flush or compact its files"
	}
	return api.ConditionOK, ""
}
