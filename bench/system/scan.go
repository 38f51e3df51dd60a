package system

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	scanPath = "/scans"
	// A history has historyRows rows of 100 bytes under one hash tag, and a page has pageRows of them.
	historyRows = 50_000
	pageRows    = 50
	// pageTime is how long TimeScans repeats the pages, without writes and again with them.
	pageTime = 500 * time.Millisecond
)

// ScanCosts holds the mean durations of the scans of one hash tag with 50,000 rows.
type ScanCosts struct {
	// All is a forward scan of all rows.
	All time.Duration
	// Quiet is measured without writes, and Written while one caller appends rows to the tag.
	Quiet, Written PageCosts
}

// PageCosts holds the mean durations of scans with a limit of 50 rows.
type PageCosts struct {
	// First scans forward, and Latest in reverse.
	First, Latest time.Duration
}

// TimeScansInNode writes a history with a new hash tag, and scans it inside the node, which is the tag's primary.
// The node must belong to a table system. Each call needs another run.
func TimeScansInNode(ctx context.Context, n *cluster.Node, run int) (costs ScanCosts, err error) {
	err = n.Do(ctx, http.MethodPost, cluster.KV, fmt.Sprint(scanPath, "?run=", run), nil, &costs)
	return costs, err
}

// TimeScansInClient is like TimeScansInNode, but uses the client of a table system.
func TimeScansInClient(ctx context.Context, client cluster.Client, run int) (ScanCosts, error) {
	dialed, ok := client.(tableClient)
	if !ok {
		return ScanCosts{}, errors.New("the system has no table: use the system table")
	}
	h := history{table: dialed.table, prefix: fmt.Sprintf("{client-%d}/", run)}
	return h.timeScans(ctx)
}

// scanHandler serves the requests of TimeScansInNode.
func scanHandler(ck *clusterkit.ClusterKit, table *replica.Table[string]) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var costs ScanCosts
		tag, err := ownedKey(ck, "node-"+r.FormValue("run")+"-")
		if err == nil {
			h := history{table: table, prefix: "{" + tag + "}/"}
			costs, err = h.timeScans(r.Context())
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(costs) // The client reports a broken connection.
	}
}

// history is the numbered rows of one hash tag.
type history struct {
	table  *replica.Table[string]
	prefix string
}

func (h history) key(row int) string { return fmt.Sprintf("%s%08d", h.prefix, row) }

func (h history) timeScans(ctx context.Context) (costs ScanCosts, err error) {
	rows := make(map[string]string, historyRows)
	for row := range historyRows {
		rows[h.key(row)] = workload.Value(row, 100)
	}
	if err := h.table.SetMany(ctx, rows); err != nil {
		return costs, err
	}
	for range 2 { // The first scan fills the caches.
		if costs.All, err = h.timeScan(ctx, historyRows, 0); err != nil {
			return costs, err
		}
	}
	if costs.Quiet, err = h.timePages(ctx); err != nil {
		return costs, err
	}
	stopWrites := h.startWrites(ctx)
	costs.Written, err = h.timePages(ctx)
	return costs, errors.Join(err, stopWrites())
}

// startWrites appends one row after another, until stop is called.
func (h history) startWrites(ctx context.Context) (stop func() error) {
	writing, cancel := context.WithCancel(ctx)
	result := make(chan error, 1)
	go func() {
		var err error
		for row := historyRows; err == nil && writing.Err() == nil; row++ {
			err = h.table.Set(ctx, h.key(row), workload.Value(row, 100))
		}
		result <- err
	}()
	return func() error {
		cancel()
		return <-result
	}
}

// timePages reads both pages in turn, so that a drift in the machine's speed affects them alike.
func (h history) timePages(ctx context.Context) (PageCosts, error) {
	var total PageCosts
	var calls time.Duration
	for ; total.First+total.Latest < pageTime; calls++ {
		first, firstErr := h.timeScan(ctx, pageRows, 0, replica.Limit(pageRows))
		latest, latestErr := h.timeScan(ctx, pageRows, historyRows-1, replica.Limit(pageRows), replica.Reverse())
		if err := errors.Join(firstErr, latestErr); err != nil {
			return PageCosts{}, err
		}
		total.First += first
		total.Latest += latest
	}
	return PageCosts{First: total.First / calls, Latest: total.Latest / calls}, nil
}

// timeScan times one scan. That must return count rows, and must not begin below minFirstRow.
func (h history) timeScan(
	ctx context.Context, count, minFirstRow int, options ...replica.ScanOption,
) (time.Duration, error) {
	found, firstKey := 0, ""
	start := time.Now()
	for entry, err := range h.table.Scan(ctx, h.prefix, options...) {
		if err != nil {
			return 0, err
		}
		if found == 0 {
			firstKey = entry.Key
		}
		found++
	}
	elapsed := time.Since(start)
	if found != count || firstKey < h.key(minFirstRow) {
		return 0, fmt.Errorf("the scan has returned %d rows from %q, want %d from %q or a greater key",
			found, firstKey, count, h.key(minFirstRow))
	}
	return elapsed, nil
}
