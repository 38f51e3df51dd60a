package http

import (
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/skshohagmiah/clusterkit/internal/strangers"
	"github.com/skshohagmiah/clusterkit/topology"
)

// metrics is GET /metrics over a registry of its own, and the counters of the
// API itself.
type metrics struct {
	registry *prometheus.Registry
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
	shared   strangers.Shared // the page, and the copy of it that strangers get
}

func newMetrics(h *Handler) *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "clusterkit_http_requests_total", Help: "Requests to the HTTP API that have ended.",
		}, []string{"route", "method", "code"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "clusterkit_http_request_duration_seconds",
			Help:    "Time to answer a request; streams, and requests that wait for a change, are not in it.",
			Buckets: []float64{.0001, .0005, .001, .005, .01, .05, .1, .5, 1, 5},
		}, []string{"route"}),
	}
	m.registry.MustRegister(prometheus.CollectorFunc(h.collect), m.requests, m.duration)
	m.shared.Handler = promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{})
	return m
}

func (m *metrics) serve(w http.ResponseWriter, r *http.Request) error {
	if strangers.From(r).IsKnown() {
		m.shared.Handler.ServeHTTP(w, r)
		return nil
	}
	p := m.shared.Answer(r)
	send(w, p.Status, p.Header().Get("Content-Type"), p.Body)
	return nil
}

// counted counts and times what goes through a route.
func (m *metrics) counted(route string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		began, done := time.Now(), false
		defer func() {
			status := http.StatusInternalServerError // a panic on its way out
			if rec, ok := w.(*recorder); ok && done && rec.status != 0 {
				status = rec.status
			}
			m.count(route, r.Method, status)
			if route != "/events" && !r.URL.Query().Has("wait") {
				m.duration.WithLabelValues(route).Observe(time.Since(began).Seconds())
			}
		}()
		next(w, r)
		done = true
	}
}

// count counts a request. Clients cannot invent labels: what is no method of
// the API is one.
func (m *metrics) count(route, method string, status int) {
	if method != http.MethodGet && method != http.MethodHead {
		method = "other"
	}
	m.requests.WithLabelValues(route, method, strconv.Itoa(status)).Inc()
}

// scrape sends what is so at one moment: nothing is counted twice, and nothing global is
// touched.
type scrape struct {
	h  *Handler
	to chan<- prometheus.Metric
}

func (s scrape) send(kind prometheus.ValueType, name, help string, v float64, names, values []string) {
	s.to <- prometheus.MustNewConstMetric(prometheus.NewDesc("clusterkit_"+name, help, names, nil), kind, v, values...)
}

func (s scrape) gauge(name, help string, v float64) {
	s.send(prometheus.GaugeValue, name, help, v, nil, nil)
}

func (s scrape) counter(name, help string, v uint64) {
	s.send(prometheus.CounterValue, name, help, float64(v), nil, nil)
}

// gauges sends a gauge for each value of a label.
func gauges[K ~string, V int | float64](s scrape, name, help, label string, values map[K]V) {
	for k, v := range values {
		s.send(prometheus.GaugeValue, name, help, float64(v), []string{label},
			[]string{strings.ToValidUTF8(string(k), "?")})
	}
}

// collect sends everything.
func (h *Handler) collect(to chan<- prometheus.Metric) {
	s, t := scrape{h, to}, h.node.Topology()
	s.process()
	s.hooks(h.node.Hooks())
	s.consensus(h.node.Consensus())
	s.partitions(t)
	s.operations(t)
	h.node.Gauges(func(name, help, store string, v float64) {
		s.send(prometheus.GaugeValue, name, help, v, []string{"store"}, []string{store})
	})
}

func (s scrape) process() {
	s.send(prometheus.GaugeValue, "build_info", "1, with what was built from what.", 1,
		[]string{"version", "go_version", "node"}, []string{s.h.build.Version, s.h.build.Go, s.h.node.ID()})
	s.gauge("uptime_seconds", "Seconds since this node was made.", s.h.uptime().Seconds())
	s.gauge("goroutines", "Goroutines of the whole process.", float64(runtime.NumGoroutine()))
	for of, n := range strangers.Refusals() {
		s.send(prometheus.CounterValue, "connections_refused_total", "Connections that this process has refused or "+
			"closed, by the address at which they came: refused (without a right to it), "+
			"full (strangers fill their places), files (too many are open), unread.",
			float64(n), []string{"port", "reason"}, []string{of.Port, of.Reason})
	}
	s.gauge("watch_subscribers", "Open streams of /events.", float64(s.h.feed.streams.open.Load()))
	ready := make(map[string]float64)
	for _, check := range s.h.node.Ready() {
		ready[check.Name] = oneIf(check.OK)
	}
	gauges(s, "ready", "1 if the named check of readiness holds.", "check", ready)
	s.gauge("insecure", "1 if Options.Insecure leaves the cluster port or gossip unprotected.", oneIf(s.h.c.Insecure))
	for may, p := range map[string]permission{"read": toRead, "operate": toOperate} {
		s.send(prometheus.GaugeValue, "http_access", "1, with who may read and who may operate over HTTP: "+
			"token, owner (who can read the node's DataDir) or anyone.",
			1, []string{"may", "who"}, []string{may, s.h.c.Access.who(p)})
	}
	left := make(map[string]float64)
	for file, d := range s.h.node.Certificates() {
		left[file] = d.Seconds()
	}
	gauges(s, "certificate_remaining_seconds", "Seconds until the node's certificate (TLS.Cert), or the authority on "+
		"which it rests (TLS.CA), ends; negative when it has ended.", "file", left)
	l := s.h.node.Lease()
	s.gauge("lease_valid", "1 while this node holds a lease, and may act as primary.", oneIf(l.Valid))
	s.gauge("lease_remaining_seconds", "Seconds that are left of this node's lease.", l.Remaining)
}

func (s scrape) hooks(h topology.HookStats) {
	s.counter("hook_calls_total", "Calls of hooks.", h.Calls)
	s.counter("hook_failures_total", "Calls of hooks that failed.", h.Failures)
	s.counter("hook_panics_total", "Calls of hooks that panicked.", h.Panics)
	s.counter("hook_retries_total", "Calls of hooks that repeat an earlier one for the same assignment.", h.Retries)
	s.counter("hook_copies_given_up_total", "Copies that were given up: the replica is in error.", h.GivenUp)
	s.gauge("hooks_running", "Hooks that run now.", float64(h.Running))
	s.gauge("hook_queue_length", "Partitions whose hook waits for a slot or for another try.", float64(h.Waiting))
	s.gauge("hook_oldest_seconds", "Seconds that the assignment has waited that has waited longest.", h.Oldest)
}

func (s scrape) consensus(c topology.Consensus) {
	if c.State != "" {
		gauges(s, "raft_state", "1 for the Raft state that this node is in.", "state", map[string]int{c.State: 1})
	}
	s.gauge("raft_is_leader", "1 if this node leads.", oneIf(c.State == "leader"))
	s.gauge("raft_term", "Raft term.", float64(c.Term))
	gauges(s, "raft_peers", "Members of the Raft configuration.", "suffrage",
		map[string]int{"voter": len(c.Voters), "nonvoter": len(c.NonVoters)})
	s.gauge("raft_last_log_index", "Raft index of the last entry in the log.", float64(c.LastLogIndex))
	s.gauge("raft_commit_index", "Raft commit index.", float64(c.CommitIndex))
	s.gauge("raft_applied_index", "Raft applied index.", float64(c.AppliedIndex))
	s.gauge("raft_snapshot_index", "Raft index of the last snapshot.", float64(c.SnapshotIndex))
	s.gauge("raft_last_contact_seconds", "Seconds since this node heard the leader; negative if never.", c.LastContact)
}

func (s scrape) partitions(t *topology.Topology) {
	s.gauge("topology_version", "Raft index of the topology that this node has applied.", float64(t.Version))
	gauges(s, "members", "Nodes of the cluster by state.", "state", s.h.members(t))
	states := s.h.states(t)
	gauges(s, "partitions", "Partitions of the cluster by state.", "state", states)
	s.gauge("partitions_unassigned", "Partitions of the cluster without a primary.",
		float64(states[topology.StateOffline]+states[topology.StateUnplaced]))
	losses := uint64(0)
	for _, p := range t.Partitions {
		losses += p.Losses
	}
	s.counter("data_losses_total", "How often partitions of the cluster began with a copy that may lack "+
		"acknowledged writes.", losses)
	b := balanceOf(t)
	mine := b.nodes[s.h.node.ID()]
	gauges(s, "node_partitions", "Partitions of this node by role.", "role",
		map[string]int{"primary": mine.Primaries, "replica": mine.Replicas - mine.Primaries, "learner": mine.Learners})
	under := moves(t)
	s.gauge("partition_moves", "Moves that are under way.", float64(under))
	s.gauge("rebalance_in_progress", "1 while a move is under way.", oneIf(under > 0))
	gauges(s, "imbalance_ratio", "Largest load of an active node over its fair share by weight; 1 is even.", "of",
		map[string]float64{"primaries": b.primaries.Imbalance, "replicas": b.replicas.Imbalance})
}

// operations sends what operators and the planner have decided.
func (s scrape) operations(t *topology.Topology) {
	intents := map[topology.NodeIntent]int{"cordon": 0, "drain": 0, "leave": 0, "restart": 0, "flapping": 0}
	for _, n := range t.Nodes {
		if n.Intent != topology.IntentNone {
			intents[n.Intent]++
		}
		if n.Restart > 0 {
			intents["restart"]++
		}
		if n.Flapping {
			intents["flapping"]++
		}
	}
	gauges(s, "node_intents", "Nodes by what an operator wants of them; flapping and restarting ones too.",
		"intent", intents)
	r := s.h.describeRebalance(t)
	s.gauge("replicas_in_error", "Replicas whose copy was given up.", float64(len(r.InError)))
	s.gauge("placement_conflicts", "Rules of placement that cannot be kept with the nodes as they are; "+
		"GET /rebalance names them.",
		float64(len(r.Conflicts)))
	paused := map[topology.PauseReason]int{topology.PauseOperator: 0, topology.PauseMassFailure: 0}
	if t.Pause != nil {
		paused[t.Pause.Reason] = 1
	}
	gauges(s, "rebalance_paused", "1 for the reason for which healing and balancing are paused.", "reason", paused)
	bytes := 0
	for _, d := range t.Data {
		bytes += len(d.Key) + len(d.Value)
	}
	gauges(s, "custom_data", "Keys and bytes of the replicated metadata.",
		"of", map[string]int{"keys": len(t.Data), "bytes": bytes})
	if b := r.Rebalance; b != nil {
		gauges(s, "rebalance_moves", "Moves of the newest rebalance by kind.", "kind",
			map[string]int{"started": b.Moves, "with_data": b.Copies, "aborted": b.Aborted})
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
