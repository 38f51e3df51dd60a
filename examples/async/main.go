// Command async is a replicated key-value store on one replica.Table with Options.PrimaryOnly.
// A write is acknowledged when its primary has it on disk, and the other replicas follow.
// The store reports every failover that may have lost writes. See README.md.
package main

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/internal/launch"
	"github.com/skshohagmiah/clusterkit/examples/internal/tablestats"
	"github.com/skshohagmiah/clusterkit/replica"
)

// requestTimeout limits a request, including its retries during a failover.
const requestTimeout = 5 * time.Second

func main() { os.Exit(launch.Main("async", open)) }

// app is the store on one node. It implements launch.App and kvapi.Store.
type app struct {
	ck     *clusterkit.ClusterKit
	table  *replica.Table[string]
	losses *lossLog
	logger *slog.Logger
}

func open(ck *clusterkit.ClusterKit, _ launch.Env, logger *slog.Logger) (launch.App, error) {
	losses := newLossLog(ck, logger)
	ck.OnEvent(losses.recordDataLoss)
	table := replica.New[string](ck, "kv", replica.Options{
		Timeout:        requestTimeout,
		PrimaryOnly:    true,
		OnPossibleLoss: losses.recordFailover,
	})
	return &app{ck: ck, table: table, losses: losses, logger: logger}, nil
}

// Handler implements launch.App.
func (a *app) Handler() http.Handler {
	mux := kvapi.NewMux(a, a.logger)
	mux.Handle("GET /kv/events", a.losses)
	mux.Handle("GET /metrics", metricsHandler(a.ck, a.losses))
	return withMaxLag(mux)
}

// Close implements launch.App. The node closes the table when it stops.
func (*app) Close() error { return nil }

// Set implements kvapi.Store.
func (a *app) Set(ctx context.Context, key string, value []byte) (kvapi.WriteResponse, error) {
	if err := a.table.Set(ctx, key, string(value)); err != nil {
		return kvapi.WriteResponse{}, err
	}
	return a.writeResponse(key)
}

// Delete implements kvapi.Store.
func (a *app) Delete(ctx context.Context, key string) (kvapi.WriteResponse, error) {
	if err := a.table.Delete(ctx, key); err != nil {
		return kvapi.WriteResponse{}, err
	}
	return a.writeResponse(key)
}

// writeResponse names the partition of a key and its primary.
func (a *app) writeResponse(key string) (kvapi.WriteResponse, error) {
	index, err := a.table.Partition(key)
	if err != nil {
		return kvapi.WriteResponse{}, err
	}
	partition := a.ck.Snapshot().Partitions[index]
	return kvapi.WriteResponse{Role: "primary", Node: partition.Primary, Partition: partition.ID}, nil
}

// Get implements kvapi.Store. A request with max_lag may read a replica other than the primary.
func (a *app) Get(ctx context.Context, key string) ([]byte, bool, error) {
	limit := replica.WithValueLimit(kvapi.SizeLimit(ctx))
	var value string
	var err error
	if maxLag, ok := ctx.Value(maxLagKey{}).(time.Duration); ok {
		value, err = a.table.GetStale(ctx, key, maxLag, limit)
	} else {
		value, err = a.table.Get(ctx, key, limit)
	}
	if errors.Is(err, replica.ErrTooLarge) {
		return nil, false, kvapi.ErrLargeValue
	}
	if errors.Is(err, replica.ErrNotFound) {
		return nil, false, nil
	}
	return []byte(value), err == nil, err
}

// Stats implements kvapi.Store.
func (a *app) Stats() (any, error) { return tablestats.Collect(context.Background(), a.ck, a.table) }

// maxLagKey is the context key of the staleness that a read accepts.
type maxLagKey struct{}

// withMaxLag copies the parameter max_lag or the header Kv-Max-Lag to the request's context.
func withMaxLag(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text := r.Header.Get("Kv-Max-Lag")
		if r.URL.Path == "/kv/get" && r.URL.Query().Has("max_lag") {
			text = r.URL.Query().Get("max_lag")
		}
		if text == "" {
			next.ServeHTTP(w, r)
			return
		}
		maxLag, err := time.ParseDuration(text)
		if err != nil || maxLag <= 0 {
			kvapi.RejectParameter(w, "max_lag", "max_lag must be a duration above 0, such as 500ms")
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), maxLagKey{}, maxLag)))
	})
}
