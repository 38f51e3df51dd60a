package main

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

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// maxEvents is the number of events that a node keeps in memory.
	maxEvents = 256
	// eventWriteTimeout is how long a client may take to receive a batch of events.
	eventWriteTimeout = 10 * time.Second
)

// event reports that a partition may have lost acknowledged writes.
type event struct {
	ID        int       `json:"id"`
	At        time.Time `json:"at"`
	Kind      string    `json:"event"` // failover or empty
	Partition string    `json:"partition"`
	Epoch     uint64    `json:"epoch"`
}

// lossLog logs the events of one node and serves them over HTTP. It is safe for concurrent use.
type lossLog struct {
	ck     *clusterkit.ClusterKit
	logger *slog.Logger

	mu      sync.Mutex
	lastID  int
	recent  []event
	changed chan struct{} // closed and replaced at each event
}

func newLossLog(ck *clusterkit.ClusterKit, logger *slog.Logger) *lossLog {
	return &lossLog{ck: ck, logger: logger, changed: make(chan struct{})}
}

// recordFailover is the table's OnPossibleLoss function.
func (l *lossLog) recordFailover(partition int) {
	l.record("failover", l.ck.Snapshot().Partitions[partition])
}

// recordDataLoss is the node's OnEvent hook. Only the new primary of a partition records the event.
func (l *lossLog) recordDataLoss(loss topology.Event) {
	if loss.Kind != topology.EventDataLoss {
		return
	}
	for _, partition := range l.ck.Snapshot().Partitions {
		if partition.Primary == l.ck.GetMyNodeID() && slices.Contains(loss.Partitions, partition.ID) {
			l.record("empty", partition)
		}
	}
}

func (l *lossLog) record(kind string, partition *clusterkit.Partition) {
	l.logger.Warn("writes may be lost", "event", kind, "partition", partition.ID, "epoch", partition.Epoch)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastID++
	e := event{ID: l.lastID, At: time.Now().UTC(), Kind: kind, Partition: partition.ID, Epoch: partition.Epoch}
	l.recent = append(l.recent, e)
	l.recent = l.recent[max(0, len(l.recent)-maxEvents):]
	close(l.changed)
	l.changed = make(chan struct{})
}

// count returns the number of events since the process started.
func (l *lossLog) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lastID
}

// after returns the recent events with an ID above id, and a channel that the next event closes.
func (l *lossLog) after(id int) ([]event, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.recent), func(e event) bool { return e.ID <= id }), l.changed
}

// ServeHTTP streams the recent and all future events as server-sent events. Last-Event-ID resumes a stream.
func (l *lossLog) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	lastID, err := strconv.Atoi(cmp.Or(r.Header.Get("Last-Event-ID"), "0"))
	if err != nil {
		http.Error(w, "the header Last-Event-ID must be a number", http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	w.Header().Set("Cache-Control", "no-store")
	controller := http.NewResponseController(w)
	for {
		// The stream outlives the server's WriteTimeout, so each batch gets its own deadline.
		_ = controller.SetWriteDeadline(time.Now().Add(eventWriteTimeout))
		events, changed := l.after(lastID)
		for _, e := range events {
			data, _ := json.Marshal(e) // An event always encodes.
			fmt.Fprintf(w, "id: %d\nevent: %s\ndata: %s\n\n", e.ID, e.Kind, data)
			lastID = e.ID
		}
		if err := controller.Flush(); err != nil {
			return
		}
		select {
		case <-changed:
		case <-r.Context().Done():
			return
		case <-l.ck.Done():
			return
		}
	}
}
