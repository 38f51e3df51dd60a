package http

import (
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/connlimit"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// metrics serves GET /metrics from a private registry, and records the API's own request metrics.
type metrics struct {
	registry *prometheus.Registry
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
	exporter http.Handler
}

func newMetrics(h *Handler) *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "clusterkit_http_requests_total", Help: "Completed requests to the HTTP API.",
		}, []string{"route", "method", "code"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "clusterkit_http_request_duration_seconds",
			Help:    "Request latency, excluding event streams and long polls.",
			Buckets: []float64{.0001, .0005, .001, .005, .01, .05, .1, .5, 1, 5},
		}, []string{"route"}),
	}
	m.registry.MustRegister(prometheus.CollectorFunc(h.collect), m.requests, m.duration)
	m.exporter = promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{})
	return m
}

func (m *metrics) serve(w http.ResponseWriter, r *http.Request) error {
	m.exporter.ServeHTTP(w, r)
	return nil
}

// instrument wraps a route's handler to record its request count and latency.
func (m *metrics) instrument(route string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		start := time.Now()
		returned := false
		defer func() {
			status := http.StatusInternalServerError // reported if next panics
			if rec, ok := w.(*statusRecorder); ok && returned && rec.status != 0 {
				status = rec.status
			}
			m.count(route, r.Method, status)
			if query := r.URL.Query(); route != "/events" && !query.Has("wait") && !query.Has("watch") {
				m.duration.WithLabelValues(route).Observe(time.Since(start).Seconds())
			}
		}()
		next(w, r)
		returned = true
	}
}

// count records a request. Methods other than GET and HEAD share the label "other", so that clients
// cannot increase the label cardinality.
func (m *metrics) count(route, method string, status int) {
	if method != http.MethodGet && method != http.MethodHead {
		method = "other"
	}
	m.requests.WithLabelValues(route, method, strconv.Itoa(status)).Inc()
}

// scrape emits the metrics for one Prometheus scrape. It reads every value from the node at scrape
// time, so the handler keeps no duplicate counters.
type scrape struct {
	handler *Handler
	out     chan<- prometheus.Metric
}

// send emits one sample. It adds the prefix "clusterkit_" to name.
func (s scrape) send(kind prometheus.ValueType, name, help string, v float64, labelNames, labelValues []string) {
	desc := prometheus.NewDesc("clusterkit_"+name, help, labelNames, nil)
	s.out <- prometheus.MustNewConstMetric(desc, kind, v, labelValues...)
}

func (s scrape) gauge(name, help string, v float64) {
	s.send(prometheus.GaugeValue, name, help, v, nil, nil)
}

func (s scrape) counter(name, help string, v uint64) {
	s.send(prometheus.CounterValue, name, help, float64(v), nil, nil)
}

// gauges emits one gauge for each entry of values, with the key as the value of label.
func gauges[K ~string, V int | float64](s scrape, name, help, label string, values map[K]V) {
	for k, v := range values {
		s.send(prometheus.GaugeValue, name, help, float64(v), []string{label},
			[]string{strings.ToValidUTF8(string(k), "?")})
	}
}

// collect emits all metrics of the node.
func (h *Handler) collect(out chan<- prometheus.Metric) {
	s := scrape{h, out}
	seen, t := h.node.Observations(), h.node.Topology() // In this order, a quorum means that t has caught up.
	s.collectProcess()
	s.collectHooks(h.node.Hooks())
	consensus := h.node.Consensus()
	s.collectConsensus(consensus)
	if t.Bootstrapped() {
		s.send(prometheus.GaugeValue, "cluster_info", "Always 1; the label identifies the node's cluster.", 1,
			[]string{"cluster_id"}, []string{t.ClusterID})
	}
	s.collectPartitions(t)
	s.collectLoad(t, consensus.State == "leader")
	s.collectOperations(t)
	s.collectFailovers(h.node.Failovers().Totals())
	s.collectProblems(t, seen)
	if !seen.NoQuorum { // A restarted node replays its log, and would show old events as new ones.
		s.collectDamage(t)
	}
	s.collectSpace(t)
	h.node.CollectStores(out)
}

func (s scrape) collectProcess() {
	s.send(prometheus.GaugeValue, "build_info", "Always 1; the labels identify the node and what it runs.", 1,
		[]string{"version", "go_version", "node", "build"},
		[]string{s.handler.build.Version, s.handler.build.Go, s.handler.node.ID(), s.handler.config.Build})
	s.gauge("uptime_seconds", "Seconds since this node was created.", s.handler.uptime().Seconds())
	s.gauge("goroutines", "Number of goroutines in the process.", float64(runtime.NumGoroutine()))
	for labels, n := range connlimit.Refusals() {
		s.send(prometheus.CounterValue, "connections_refused_total", "Connections that this process has refused or "+
			"evicted, by port and reason: refused (failed handshake), full (connection limit), "+
			"files (open-file limit).",
			float64(n), []string{"port", "reason"}, []string{labels.Port, labels.Reason})
	}
	s.counter("log_records_dropped_total", "Log records that were dropped because the logger was stalled or too slow.",
		s.handler.node.DroppedLogRecords())
	s.gauge("watch_subscribers", "Open /events streams.", float64(s.handler.feed.streams.open.Load()))
	ready := make(map[string]float64)
	for _, check := range s.handler.node.Ready() {
		ready[check.Name] = boolToFloat(check.OK)
	}
	gauges(s, "ready", "1 if the named readiness check passes.", "check", ready)
	s.gauge("insecure", "1 if Security.Insecure leaves the cluster port or gossip unprotected.",
		boolToFloat(s.handler.config.Insecure))
	for action, p := range map[string]Permission{"read": PermRead, "operate": PermOperate} {
		s.send(prometheus.GaugeValue, "http_access", "Always 1; the labels show which clients may read or operate: "+
			"token, owner (clients that can read the node's DataDir) or anyone.",
			1, []string{"may", "who"}, []string{action, s.handler.config.Access.metricLabel(p)})
	}
	remaining := make(map[string]float64)
	for file, d := range s.handler.node.Certificates() {
		remaining[file] = d.Seconds()
	}
	gauges(s, "certificate_remaining_seconds", "Seconds until the node's certificate (TLS.Cert) or its CA "+
		"(TLS.CA) expires; negative after expiry.", "file", remaining)
	lease := s.handler.node.Lease()
	s.gauge("lease_valid", "1 while this node holds a lease, and may act as primary.", boolToFloat(lease.Valid))
	s.gauge("lease_remaining_seconds", "Seconds until this node's lease expires.", lease.Remaining)
	s.gauge("lease_duration_seconds", "The current duration of the leases, which grows while nodes respond slowly.",
		lease.Duration)
	s.gauge("lease_min_duration_seconds", "This node's Failover.MinLease.", lease.MinDuration)
	s.gauge("lease_keeps_growing", "1 while the leases are mostly longer than Failover.MinLease.",
		boolToFloat(lease.Warning != ""))
}

func (s scrape) collectHooks(stats fsm.HookStats) {
	s.counter("hook_calls_total", "Hook calls.", stats.Calls)
	s.counter("hook_failures_total", "Hook calls that failed.", stats.Failures)
	s.counter("hook_panics_total", "Hook calls that panicked.", stats.Panics)
	s.counter("hook_retries_total", "Hook calls that retry an earlier call for the same assignment.", stats.Retries)
	s.counter("hook_copies_abandoned_total", "Copies that failed, and left the replica out until its next turn.",
		stats.Abandoned)
	s.gauge("hooks_running", "Hooks currently running.", float64(stats.Running))
	s.gauge("hook_queue_length", "Partitions whose hook is waiting for a slot or a retry.", float64(stats.Waiting))
	s.gauge("hook_oldest_seconds", "Age in seconds of the oldest unfinished assignment.", stats.Oldest)
}

func (s scrape) collectConsensus(status fsm.RaftStatus) {
	if status.State != "" {
		gauges(s, "raft_state", "1 for this node's current Raft state.", "state", map[string]int{status.State: 1})
	}
	s.gauge("raft_is_leader", "1 if this node is the Raft leader.", boolToFloat(status.State == "leader"))
	s.gauge("raft_term", "Raft term.", float64(status.Term))
	gauges(s, "raft_peers", "Members of the Raft configuration.", "suffrage",
		map[string]int{"voter": len(status.Voters), "nonvoter": len(status.NonVoters)})
	s.gauge("raft_last_log_index", "Raft index of the last entry in the log.", float64(status.LastLogIndex))
	s.gauge("raft_commit_index", "Raft commit index.", float64(status.CommitIndex))
	s.gauge("raft_applied_index", "Raft applied index.", float64(status.AppliedIndex))
	s.gauge("raft_snapshot_index", "Raft index of the last snapshot.", float64(status.SnapshotIndex))
	s.gauge("raft_last_contact_seconds", "Seconds since the last contact with the leader; negative if never.",
		status.LastContact)
}

func (s scrape) collectPartitions(t *topology.Topology) {
	s.gauge("topology_version", "Raft index of the topology that this node has applied.", float64(t.Version))
	gauges(s, "members", "Nodes of the cluster by state.", "state", s.handler.countNodesByState(t))
	states := s.handler.countPartitionsByState(t)
	gauges(s, "partitions", "Partitions of the cluster by state.", "state", states)
	s.gauge("partitions_unassigned", "Partitions of the cluster without a primary.",
		float64(states[topology.StateOffline]+states[topology.StateUnplaced]))
	s.gauge("partitions_below_min_in_sync", "Partitions with too few in-sync replicas to accept writes to tables.",
		float64(t.BelowMinInSync()))
	for _, n := range t.Nodes {
		if n.State == topology.NodeActive && n.Suspension.InForce() {
			s.send(prometheus.GaugeValue, "node_suspended", "1 for each active node that primary roles avoid.", 1,
				[]string{"node", "reason"}, []string{n.ID, string(n.Suspension.Reason)})
		}
	}
	loads := balanceOf(t)
	localLoad := loads.nodes[s.handler.node.ID()]
	gauges(s, "node_partitions", "Partitions of this node by role.", "role",
		map[string]int{
			"primary": localLoad.Primaries, "replica": localLoad.Replicas - localLoad.Primaries,
			"learner": localLoad.Learners, "lagging": localLoad.Lagging,
		})
	inFlight := countMoves(t)
	s.gauge("partition_moves", "Partition moves in flight.", float64(inFlight))
	s.gauge("rebalance_in_progress", "1 while any partition move is in flight.", boolToFloat(inFlight > 0))
	gauges(s, "imbalance_ratio", "Highest ratio of an active node's count to its weighted share; 1 is even.", "of",
		map[string]float64{"primaries": loads.primaries.Imbalance, "replicas": loads.replicas.Imbalance})
}

// collectProblems emits the problems of ClusterKit.Health, and those of placement.
func (s scrape) collectProblems(t *topology.Topology, seen health.Observations) {
	s.gauge("expects_calls", "1 from this node's first readiness until it leaves or stops.",
		boolToFloat(seen.ExpectsCalls))
	type labels struct {
		kind     public.ProblemKind
		name     string
		severity public.Severity
	}
	// A healthy cluster has the metric too.
	counts := map[labels]int{{kind: public.ProblemNoQuorum, severity: public.SeverityCritical}: 0}
	seen.Conflicts = s.handler.node.Conflicts()
	for _, p := range health.Of(t, seen).Problems {
		counts[labels{p.Kind, p.Subject.Name, p.Severity}] += max(1, len(p.Subject.Partitions))
	}
	for l, count := range counts {
		s.send(prometheus.GaugeValue, "problems", "Problems of the whole cluster. One that lists partitions counts "+
			"once for each. The name is that of a route, job or state machine.",
			float64(count), []string{"kind", "name", "severity"}, []string{string(l.kind), l.name, string(l.severity)})
	}
}

// collectOperations emits the state that operators and the rebalance planner control.
func (s scrape) collectOperations(t *topology.Topology) {
	s.gauge("cluster_version", "Cluster version, which selects the formats in use.", float64(t.ClusterVersion))
	s.gauge("cluster_version_highest", "Highest cluster version that every node supports.",
		float64(t.HighestClusterVersion()))
	intents := map[topology.NodeIntent]int{"cordon": 0, "drain": 0, "leave": 0, "restart": 0}
	for _, n := range t.Nodes {
		if n.Intent != topology.IntentNone {
			intents[n.Intent]++
		}
		if n.RestartTTL > 0 {
			intents["restart"]++
		}
	}
	gauges(s, "node_intents", "Nodes by operator intent, plus restarting nodes.", "intent", intents)
	rebalance := s.handler.describeRebalance(t)
	s.gauge("replicas_in_error", "Replicas whose data copy was abandoned.", float64(len(rebalance.InError)))
	paused := map[topology.PauseReason]int{topology.PauseOperator: 0, topology.PauseMassFailure: 0}
	if t.Pause != nil {
		paused[t.Pause.Reason] = 1
	}
	gauges(s, "rebalance_paused", "1 if healing and balancing are paused for this reason.", "reason", paused)
	dataBytes := 0
	for _, d := range t.Data {
		dataBytes += len(d.Key) + len(d.Value)
	}
	gauges(s, "custom_data", "Keys and bytes of the replicated metadata.",
		"of", map[string]int{"keys": len(t.Data), "bytes": dataBytes})
	if run := rebalance.Rebalance; run != nil {
		gauges(s, "rebalance_moves", "Moves of the latest rebalance by kind.", "kind",
			map[string]int{"started": run.Moves, "with_data": run.Copies, "aborted": run.Aborted})
	}
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// RegisterMetrics adds the metrics of GET /metrics to another registry. The caller calls unregister to remove them.
// RegisterMetrics fails if the registry has the metrics of another handler with the same labels.
func (h *Handler) RegisterMetrics(r prometheus.Registerer) (unregister func(), err error) {
	node := &nodeCollector{}
	node.handler.Store(h)
	var registered []prometheus.Collector
	unregister = func() {
		node.handler.Store(nil)
		for _, collector := range registered {
			r.Unregister(collector)
		}
	}
	// The registry detects a second node by the first two collectors.
	for _, collector := range []prometheus.Collector{h.metrics.requests, h.metrics.duration, node} {
		if err := r.Register(collector); err != nil {
			unregister()
			if _, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
				err = fmt.Errorf("the registry has the metrics of another node: give each node its own value of a "+
					"label such as clusterkit_node with prometheus.WrapRegistererWith: %w", err)
			}
			return nil, err
		}
		registered = append(registered, collector)
	}
	return unregister, nil
}

// nodeCollector emits the metrics that are read from the node. Their set depends on the node's state, so it is
// an unchecked collector. A registry cannot remove such a collector, so it emits nothing once handler is nil.
type nodeCollector struct{ handler atomic.Pointer[Handler] }

// Describe implements prometheus.Collector.
func (*nodeCollector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c *nodeCollector) Collect(out chan<- prometheus.Metric) {
	if h := c.handler.Load(); h != nil {
		h.collect(out)
	}
}
