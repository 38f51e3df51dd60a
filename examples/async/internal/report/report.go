// Package report tells operators what a log with a Lag has lost, and would lose now: as events,
// metrics and statistics, whose forms are in the example's README.md. It replicates nothing.
package report

import (
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/engine"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/internal/ops"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Report is that of one node. Set all fields before the node starts; then its methods may be
// called concurrently.
type Report struct {
	Kit    *clusterkit.ClusterKit
	Log    *replica.Log
	MaxLag int // in writes
	Logger *slog.Logger

	events events
}

// Route adds GET /kv/events and GET /metrics.
func (r *Report) Route(m *http.ServeMux) {
	metrics := prometheus.NewRegistry()
	metrics.MustRegister(collector{r})
	m.HandleFunc("GET /kv/events", r.serveEvents)
	m.Handle("GET /metrics", kvapi.Shared(promhttp.HandlerFor(metrics, promhttp.HandlerOpts{})))
}

// event is something that may have cost writes: see README.md.
type event struct {
	ID        int       `json:"id"`
	At        time.Time `json:"at"`
	Kind      string    `json:"event"` // failover, lost or empty
	Partition string    `json:"partition"`
	Epoch     uint64    `json:"epoch"`
	Node      string    `json:"node"` // the primary before
	Writes    int       `json:"writes"`
	Bound     int       `json:"bound"`
}

// Lost is told by the log of what a primary had alone.
func (r *Report) Lost(l replica.Loss) {
	e := event{Kind: "failover", Partition: topology.Name(l.Partition), Epoch: l.Epoch, Node: l.Node, Bound: r.MaxLag}
	if l.Known {
		e.Kind, e.Writes = "lost", writes(l.Changes)
	}
	r.note(e)
}

// Empty is told by ClusterKit of partitions whose complete copies are all gone.
func (r *Report) Empty(l clusterkit.DataLoss) {
	for _, p := range r.Kit.Snapshot().Partitions {
		if p.Primary == r.Kit.GetMyNodeID() && slices.Contains(l.Partitions, p.ID) {
			r.note(event{Kind: "empty", Partition: p.ID, Epoch: p.Epoch})
		}
	}
}

// writes returns how many there are at most in so many commands.
func writes(commands uint64) int { return int(commands) * ops.Most } //#nosec G115 -- at most MAX_LAG

// note logs an event and tells whoever listens.
func (r *Report) note(e event) {
	r.Logger.Warn("writes may be lost", "event", e.Kind, "partition", e.Partition, "epoch", e.Epoch, "node", e.Node,
		"writes", e.Writes, "bound", e.Bound)
	r.events.add(e)
}

// maxEvents is how many are kept for those who ask later.
const maxEvents = 256

// events are the newest ones.
type events struct {
	mu   sync.Mutex
	last int
	lost int // writes that are known to be
	kept []event
	more chan struct{} // closed at the next event; nil while nobody waits
}

func (v *events) add(e event) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.last++
	e.ID, e.At = v.last, time.Now().UTC()
	v.lost += e.Writes
	v.kept = append(v.kept[max(0, len(v.kept)+1-maxEvents):], e)
	if v.more != nil {
		close(v.more)
		v.more = nil
	}
}

// after returns the events with higher numbers, and a channel that is closed at the next.
func (v *events) after(id int) ([]event, <-chan struct{}) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.more == nil {
		v.more = make(chan struct{})
	}
	news := min(max(0, v.last-id), len(v.kept))
	return append([]event(nil), v.kept[len(v.kept)-news:]...), v.more
}

// serveEvents streams events as they happen, the last 256 first, as server-sent events.
// Last-Event-ID resumes.
func (r *Report) serveEvents(w http.ResponseWriter, req *http.Request) {
	id, err := strconv.Atoi(cmp.Or(req.Header.Get("Last-Event-ID"), "0"))
	if err != nil {
		http.Error(w, "the header Last-Event-ID must be a number", http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	for {
		news, more := r.events.after(id)
		for _, e := range news {
			b, _ := json.Marshal(e) // of numbers and text
			if _, err := fmt.Fprintf(w, "id: %d\nevent: %s\ndata: %s\n\n", e.ID, e.Kind, b); err != nil {
				return
			}
			id = e.ID
		}
		if http.NewResponseController(w).Flush() != nil {
			return
		}
		select {
		case <-more:
		case <-req.Context().Done():
			return
		case <-r.Kit.Done():
			return
		}
	}
}

// stats are what this node holds, and how far the other copies are.
type stats struct {
	engine.Stats
	MaxLag     int              `json:"max_lag_writes"`
	Lag        int              `json:"lag_writes"` // the highest of a partition
	Partitions []partitionStats `json:"partitions"`
}

type partitionStats struct {
	engine.PartitionStats
	lag
}

// lag is what would be lost with this node, at most, if it leads a partition.
type lag struct {
	Writes    int                 `json:"lag_writes"`
	Behind    float64             `json:"behind_seconds"` // the age of the oldest of them
	Followers map[string]follower `json:"followers,omitempty"`
}

type follower struct {
	InSync bool `json:"in_sync"`
	Lag    int  `json:"lag_writes"`
}

// lags returns those of the partitions that this node leads.
func (r *Report) lags() map[string]lag {
	t, all := r.Kit.Snapshot(), make(map[string]lag)
	for _, c := range r.Log.Copies() {
		if c.Epoch == 0 {
			continue
		}
		l := lag{Writes: writes(c.Alone), Behind: c.For.Seconds(), Followers: make(map[string]follower)}
		for node, n := range c.Lacks {
			held := t.Partitions[c.Partition].Replica(node)
			l.Followers[node] = follower{held != nil && held.State == clusterkit.ReplicaInSync, writes(n)}
		}
		all[topology.Name(c.Partition)] = l
	}
	return all
}

// Stats returns what a node holds together with its lag, for JSON.
func (r *Report) Stats(held engine.Stats) any {
	s, lags := stats{Stats: held, MaxLag: r.MaxLag, Partitions: []partitionStats{}}, r.lags()
	for _, p := range held.Partitions {
		s.Partitions = append(s.Partitions, partitionStats{p, lags[p.Partition]})
		s.Lag = max(s.Lag, lags[p.Partition].Writes)
	}
	return s
}

var (
	lagDesc = prometheus.NewDesc("kv_replication_lag_writes",
		"Writes that a replica lacks, at most, as its primary knows it.",
		[]string{"partition", "replica", "in_sync"}, nil)
	behindDesc = prometheus.NewDesc("kv_replication_behind_seconds",
		"Age of the oldest write that an in-sync replica lacks, as the primary knows it.", []string{"partition"}, nil)
	boundDesc = prometheus.NewDesc("kv_replication_max_lag_writes",
		"Writes that an in-sync replica may lack before others wait for it.", nil, nil)
	lostDesc = prometheus.NewDesc("kv_lost_writes_total",
		"Writes that primaries before this node had alone, at most.", nil, nil)
)

// collector gathers the metrics of a node.
type collector struct{ r *Report }

// Describe implements prometheus.Collector.
func (collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{lagDesc, behindDesc, boundDesc, lostDesc} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	gauge(boundDesc, float64(c.r.MaxLag))
	for partition, l := range c.r.lags() {
		gauge(behindDesc, l.Behind, partition)
		for node, f := range l.Followers {
			gauge(lagDesc, float64(f.Lag), partition, node, strconv.FormatBool(f.InSync))
		}
	}
	c.r.events.mu.Lock()
	defer c.r.events.mu.Unlock()
	ch <- prometheus.MustNewConstMetric(lostDesc, prometheus.CounterValue, float64(c.r.events.lost))
}
