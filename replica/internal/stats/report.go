// Package stats measures the tables of a node. [Counters] counts each request. [Reporter] adds the state of the
// engine and the storage on demand, for Prometheus and for GET /tables.
package stats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

const (
	// ReportProtocol is the stream protocol between nodes for GET /tables. The dialing node sends one
	// reportRequest. The accepting node responds with one nodeReport and closes the stream. A netutil.JSONStream
	// frames the messages.
	ReportProtocol = "replica/report/5"
	// reportTimeout is how long a node waits for the reports of the others.
	reportTimeout = 2 * time.Second
	// reportMaxAge is how long a node reuses the report of the cluster.
	reportMaxAge = time.Second
	// maxReportBytes limits a nodeReport. It has room for the highest number of partitions.
	maxReportBytes = 32 << 20
	// maxRequestBytes limits a reportRequest.
	maxRequestBytes = 4 << 10
)

// Host is what a Reporter needs from its node.
type Host interface {
	attach.View
	attach.Streams
}

// Reporter derives the metrics of a node and the report of its cluster. Its methods may be called concurrently.
type Reporter struct {
	// UntestedPebble is the result of storage.UntestedPebble. Set it before the first call.
	UntestedPebble string

	host     Host
	server   *server.Server
	machines *machine.Manager
	counters *Counters
	tasks    *wakeup.TaskGroup
	declared map[string]topology.Table
	backlogs func() map[string]reconcile.Backlog

	loadSamples loadSamples
	sizes       sizeCache
	reports     reportCache
}

// NewReporter returns a reporter that works until the group is closed. The caller runs SampleLoad.
// declared has the node's declarations by name, and must not change. backlogs returns those of the reconciled tables.
func NewReporter(
	host Host, server *server.Server, machines *machine.Manager, counters *Counters, group *wakeup.TaskGroup,
	declared map[string]topology.Table, backlogs func() map[string]reconcile.Backlog,
) *Reporter {
	return &Reporter{
		host: host, server: server, machines: machines, counters: counters, tasks: group, declared: declared,
		backlogs: backlogs,
	}
}

// reportRequest asks a node for a nodeReport.
type reportRequest struct {
	// MinVersion is a topology version that the node must apply before it responds.
	MinVersion uint64 `json:"min_version,omitempty"`
	// VersionOnly asks for a report that has only its Version.
	VersionOnly bool `json:"version_only,omitempty"`
	// Compare names the table for nodeReport.Differences and nodeReport.Replicas.
	Compare string `json:"compare,omitempty"`
}

// nodeReport is one node's share of an tableapi.TableReport.
type nodeReport struct {
	// Version is the node's topology version.
	Version       uint64             `json:"version"`
	WindowSeconds float64            `json:"window_seconds"`
	Node          tableapi.NodeStats `json:"node"`
	Tables        []tableReport      `json:"tables"`
	// Partitions has the sizes of those that the node is the primary of.
	Partitions []tableapi.PartitionStats `json:"partitions"`
	// Copies has the learners of the node's primaries, and the snapshots of state machines that it receives.
	Copies []tableapi.CopyStats `json:"copies,omitempty"`
	// Differences says how the node's declaration of the requested table differs from the record.
	Differences []string `json:"differences,omitempty"`
	// Replicas has the local replicas of the requested table, if that is a state machine.
	Replicas []tableapi.MachineReplica `json:"replicas,omitempty"`
}

// tableReport has the figures of an tableapi.TableStats. It has a histogram in the place of P99Seconds, because
// percentiles cannot be added.
type tableReport struct {
	Name            string       `json:"name"`
	Created         uint64       `json:"created"`
	Keys            int64        `json:"keys"`
	Bytes           int64        `json:"bytes"`
	LogBytes        int64        `json:"log_bytes,omitempty"`
	Watchers        int64        `json:"watchers"`
	ReadsPerSecond  float64      `json:"reads_per_second"`
	WritesPerSecond float64      `json:"writes_per_second"`
	ErrorsPerSecond float64      `json:"errors_per_second"`
	Latency         bucketCounts `json:"latency"`

	SizeOutdated bool                       `json:"size_outdated,omitempty"`
	Reconcile    *tableapi.ReconcileBacklog `json:"reconcile,omitempty"`
}

// reportCache holds the latest report of the cluster.
type reportCache struct {
	refresher refresher
	report    atomic.Pointer[clusterReport]
}

// TableReport returns the response of GET /tables. Its figures may be cached, but its tables and their options are
// those of the current catalog. The caller may modify only its Tables.
func (r *Reporter) TableReport(ctx context.Context) (tableapi.TableReport, error) {
	if cached := r.reports.report.Load(); cached != nil && !slices.Equal(cached.catalog, r.host.Topology().Tables) {
		r.reports.refresher.expire()
	}
	r.reports.refresher.await(ctx, r.tasks, func() time.Duration {
		t := r.host.Topology()
		r.reports.report.Store(mergeReports(t, r.gatherReports(r.tasks.Context(), t, reportRequest{})))
		return reportMaxAge
	})
	if err := r.interruption(ctx); err != nil {
		return tableapi.TableReport{}, err
	}
	merged := r.reports.report.Load()
	report := merged.TableReport
	report.Tables = listRecords(r.host.Topology())
	for i := range report.Tables {
		merged.setFigures(&report.Tables[i])
	}
	return report, nil
}

// interruption returns ErrUnavailable if the node has stopped or ctx is done.
func (r *Reporter) interruption(ctx context.Context) error {
	if r.tasks.Err() != nil {
		return fmt.Errorf("%w: node %s has stopped", tableerr.ErrUnavailable, r.host.ID())
	}
	if ctx.Err() != nil {
		return outcome.Wrap(tableerr.ErrUnavailable, ctx.Err())
	}
	return nil
}

// gatherReports sends a request to all nodes of t, and returns their responses in the same order. It omits the nodes
// that only forward and cannot respond, because they have no data that the report would lack.
func (r *Reporter) gatherReports(ctx context.Context, t *topology.Topology, request reportRequest) []reportResponse {
	dataless := t.DatalessNodes()
	nodes := slices.DeleteFunc(slices.Clone(t.Nodes), func(node *topology.Node) bool {
		return dataless[node.ID] && checkServesTables(node) != nil
	})
	responses := make([]reportResponse, len(nodes))
	var requests sync.WaitGroup
	for i, node := range nodes {
		response := &responses[i]
		response.node = node
		if node.ID == r.host.ID() {
			requests.Go(func() { response.report = r.localReport(request) })
		} else if response.err = checkServesTables(node); response.err == nil {
			requests.Go(func() { response.report, response.err = r.fetchReport(ctx, node.ID, request) })
		}
	}
	requests.Wait()
	return responses
}

func checkServesTables(node *topology.Node) error {
	if node.State != topology.NodeActive {
		return fmt.Errorf("the node is %s", node.State)
	}
	if !node.HasTables {
		return errors.New("the node declares no tables")
	}
	return nil
}

// fetchReport sends a request to another node. It takes up to reportTimeout.
func (r *Reporter) fetchReport(ctx context.Context, node string, request reportRequest) (report nodeReport, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, reportTimeout, errNoReport)
	defer cancel()
	conn, err := r.host.DialStream(ctx, node, ReportProtocol)
	if err != nil {
		return report, cmp.Or(context.Cause(ctx), err)
	}
	stream := netutil.OpenJSONStream(ctx, conn, netutil.JSONLimits{ReceiveBytes: maxReportBytes})
	defer stream.Close()
	if err := stream.Send(request); err != nil {
		return report, err
	}
	err = stream.Receive(&report)
	return report, err
}

var errNoReport = fmt.Errorf("the node did not respond within %v", reportTimeout)

// SendReport sends this node's report on a stream with ReportProtocol, and closes the stream.
func (r *Reporter) SendReport(conn net.Conn) {
	ctx, cancel := context.WithTimeout(r.tasks.Context(), reportTimeout)
	defer cancel()
	stream := netutil.OpenJSONStream(ctx, conn, netutil.JSONLimits{ReceiveBytes: maxRequestBytes})
	defer stream.Close()
	var request reportRequest
	if stream.Receive(&request) != nil || r.host.WaitVersion(ctx, request.MinVersion) != nil {
		return // The other node reports the failure.
	}
	_ = stream.Send(r.localReport(request)) // As above.
}

// localReport describes this node. It takes up to sizeWait.
func (r *Reporter) localReport(request reportRequest) nodeReport {
	version := r.host.Topology().Version
	if request.VersionOnly {
		return nodeReport{Version: version}
	}
	sizes, areOutdated := r.partitionSizes()
	recent := r.recentLoad()
	status := r.engineStatus()
	disk := r.server.Storage().Stats()
	report := nodeReport{
		Version:       version,
		WindowSeconds: recent.period.Seconds(),
		Node: tableapi.NodeStats{
			FsyncP99Seconds:       recent.logWrites.quantile(0.99),
			ReplicationLagSeconds: replicationLag(&status).Seconds(),
			DiskBytes:             disk.DiskBytes,
			DiskFreeBytes:         disk.FreeBytes,
			Full:                  r.server.Storage().Full(),
			Stalled:               recent.writeStalls > 0,
		},
		Tables:      r.tableReports(recent, sumByTable(sizes), areOutdated),
		Copies:      copiesOf(&status),
		Differences: r.differences(request.Compare),
	}
	if r.UntestedPebble != "" {
		report.Node.UntestedPebble, report.Node.TestedPebble = r.UntestedPebble, storage.TestedPebble
	}
	machines := r.localMachines()
	report.Replicas = machines[request.Compare]
	machineBytes := machines.addTo(&report)
	for index, tables := range sizes {
		partition := tableapi.PartitionStats{Index: index, Bytes: machineBytes[index]}
		for _, size := range tables {
			partition.Keys += size.Keys
			partition.Bytes += size.Bytes
		}
		report.Partitions = append(report.Partitions, partition)
	}
	return report
}

func (r *Reporter) tableReports(
	recent *activity, sizes map[tableID]tablestate.Size, areOutdated bool,
) (reports []tableReport) {
	counters, backlogs := r.counters.latestTables(), r.backlogs()
	for _, table := range counters.topology.Tables {
		id := idOf(table)
		counts := recent.tables[id]
		report := tableReport{
			Name:            table.Name,
			Created:         table.Created,
			Keys:            sizes[id].Keys,
			Bytes:           sizes[id].Bytes,
			Watchers:        counters.byName[table.Name].watchers.Load(),
			ReadsPerSecond:  recent.perSecond(counts.reads),
			WritesPerSecond: recent.perSecond(counts.writes),
			ErrorsPerSecond: recent.perSecond(counts.failures),
			Latency:         counts.latency,
			SizeOutdated:    areOutdated && !table.Options.StateMachine,
		}
		if backlog, isReconciled := backlogs[table.Name]; isReconciled {
			report.Reconcile = &tableapi.ReconcileBacklog{
				QueuedKeys: int64(backlog.Queued), OldestWaitSeconds: backlog.OldestWait.Seconds(),
			}
		}
		reports = append(reports, report)
	}
	return reports
}
