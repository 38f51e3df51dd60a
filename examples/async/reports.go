package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/engine"
	"github.com/skshohagmiah/clusterkit/examples/internal/ops"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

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

// lost is told by the log of what a primary had alone.
func (a *app) lost(l replica.Loss) {
	e := event{Kind: "failover", Partition: topology.Name(l.Partition), Epoch: l.Epoch, Node: l.Node, Bound: a.maxLag}
	if l.Known {
		e.Kind, e.Writes = "lost", writes(l.Changes)
	}
	a.note(e)
}

// empty is told by ClusterKit of partitions whose complete copies are all gone.
func (a *app) empty(l clusterkit.DataLoss) {
	for _, p := range a.ck.Snapshot().Partitions {
		if p.Primary == a.ck.GetMyNodeID() && slices.Contains(l.Partitions, p.ID) {
			a.note(event{Kind: "empty", Partition: p.ID, Epoch: p.Epoch})
		}
	}
}

// writes returns how many there are at most in so many commands.
func writes(commands uint64) int { return int(commands) * ops.Most } //#nosec G115 -- at most MAX_LAG

// note logs an event and tells whoever listens.
func (a *app) note(e event) {
	a.logger.Warn("writes may be lost", "event", e.Kind, "partition", e.Partition, "epoch", e.Epoch, "node", e.Node,
		"writes", e.Writes, "bound", e.Bound)
	a.events.add(e)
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
func (a *app) serveEvents(w http.ResponseWriter, r *http.Request) {
	id, err := strconv.Atoi(cmp.Or(r.Header.Get("Last-Event-ID"), "0"))
	if err != nil {
		http.Error(w, "the header Last-Event-ID must be a number", http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	for {
		news, more := a.events.after(id)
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
		case <-r.Context().Done():
			return
		case <-a.ck.Done():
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
func (a *app) lags() map[string]lag {
	t, all := a.ck.Snapshot(), make(map[string]lag)
	for _, c := range a.log.Copies() {
		if c.Epoch == 0 {
			continue
		}
		l := lag{Writes: writes(c.Alone), Behind: c.For.Seconds(), Followers: make(map[string]follower)}
		for node, n := range c.Lacks {
			r := t.Partitions[c.Partition].Replica(node)
			l.Followers[node] = follower{InSync: r != nil && r.State == clusterkit.ReplicaInSync, Lag: writes(n)}
		}
		all[topology.Name(c.Partition)] = l
	}
	return all
}

// Stats is of kvapi.Store. It reads every key.
func (a *app) Stats() (any, error) {
	held, err := a.data.Stats(a.ck)
	s, lags := stats{Stats: held, MaxLag: a.maxLag, Partitions: []partitionStats{}}, a.lags()
	for _, p := range held.Partitions {
		s.Partitions = append(s.Partitions, partitionStats{p, lags[p.Partition]})
		s.Lag = max(s.Lag, lags[p.Partition].Writes)
	}
	return s, err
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
type collector struct{ a *app }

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
	gauge(boundDesc, float64(c.a.maxLag))
	for partition, l := range c.a.lags() {
		gauge(behindDesc, l.Behind, partition)
		for node, f := range l.Followers {
			gauge(lagDesc, float64(f.Lag), partition, node, strconv.FormatBool(f.InSync))
		}
	}
	c.a.events.mu.Lock()
	defer c.a.events.mu.Unlock()
	ch <- prometheus.MustNewConstMetric(lostDesc, prometheus.CounterValue, float64(c.a.events.lost))
}
