// Command async is a replicated key-value store for throughput, on ClusterKit: a write is
// answered when its primary has it on disk, and the other replicas follow within a bounded
// lag. What a failover has cost is reported. See README.md.
//
// It is the server-side example with a Lag: package replica has all copies of a partition
// carry out the same commands, and package engine is the database below. Package report shows
// operators how far the copies are, and what was lost.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/async/internal/report"
	"github.com/skshohagmiah/clusterkit/examples/internal/engine"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/internal/launch"
	"github.com/skshohagmiah/clusterkit/examples/internal/ops"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	// within bounds a request: so long it waits for a primary that answers.
	within = 5 * time.Second
	// leastLag is the least MAX_LAG: with less, writes wait for replicas that are well.
	leastLag = 1000
)

func main() { os.Exit(launch.Main("async", open)) }

// app is the store on one node: a kvapi.Store.
type app struct {
	ck     *clusterkit.ClusterKit
	data   *engine.Engine
	log    *replica.Log
	report *report.Report
	logger *slog.Logger
}

func open(ck *clusterkit.ClusterKit, env launch.Env, logger *slog.Logger) (launch.App, error) {
	maxLag, gather, err := settings(env.Get, logger)
	if err != nil {
		return nil, err
	}
	data, err := engine.Open(filepath.Join(env.Options.DataDir, "kv"), logger)
	if err != nil {
		return nil, err
	}
	r := &report.Report{Kit: ck, MaxLag: maxLag, Logger: logger}
	// A client's batch is one command, and Lag counts commands.
	r.Log = data.Log(ck, replica.LogOptions{Lag: maxLag / ops.Most, Gather: gather, OnLoss: r.Lost})
	ck.OnDataLoss(r.Empty)
	return &app{ck, data, r.Log, r, logger}, nil
}

// settings reads this example's own environment variables.
func settings(get func(name string) string, logger *slog.Logger) (maxLag int, gather time.Duration, err error) {
	for _, name := range []string{"ACK", "LOG_KEEP"} {
		if get(name) != "" {
			logger.Warn("a variable of an earlier version has no effect", "variable", name)
		}
	}
	lag, every := cmp.Or(get("MAX_LAG"), "10000"), cmp.Or(get("GATHER"), "1ms")
	if maxLag, err = strconv.Atoi(lag); err != nil || maxLag < leastLag {
		err = fmt.Errorf("MAX_LAG %q: use a number of writes, %d or more", lag, leastLag)
	}
	gather, wrong := time.ParseDuration(every)
	if wrong != nil || gather < 0 {
		err = errors.Join(err, fmt.Errorf("GATHER %q: use a duration such as 1ms, or 0", every))
	}
	return maxLag, gather, err
}

// Handler routes the API, events and metrics.
func (a *app) Handler() http.Handler {
	m := kvapi.NewMux(a, a.logger)
	a.report.Route(m)
	return withAge(m)
}

// Close closes the database.
func (a *app) Close() error { return a.data.Close() }

// Set is of kvapi.Store.
func (a *app) Set(ctx context.Context, key string, value []byte) (kvapi.Written, error) {
	return a.write(ctx, key, ops.AppendSet(nil, key, string(value)))
}

// Delete is of kvapi.Store.
func (a *app) Delete(ctx context.Context, key string) (kvapi.Written, error) {
	return a.write(ctx, key, ops.AppendDelete(nil, key))
}

func (a *app) write(ctx context.Context, key string, op []byte) (kvapi.Written, error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	if _, err := a.log.Do(ctx, key, op); err != nil {
		return kvapi.Written{}, engine.Told(err)
	}
	p, err := a.ck.GetPartition(key)
	if err != nil {
		return kvapi.Written{}, err
	}
	return kvapi.Written{Role: "primary", Node: p.Primary, Partition: p.ID}, nil
}

// Get is of kvapi.Store: the primary answers, or this node's copy if it is new enough.
func (a *app) Get(ctx context.Context, key string) (value []byte, found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	if age, ok := ctx.Value(ageKey{}).(time.Duration); ok {
		return engine.Value(a.log.ReadNear(ctx, key, engine.Query(ctx, key), age))
	}
	return engine.Value(a.log.Read(ctx, key, engine.Query(ctx, key)))
}

// Stats is of kvapi.Store. It reads every key.
func (a *app) Stats() (any, error) {
	held, err := a.data.Stats(a.ck)
	return a.report.Stats(held), err
}

// ageKey is under what the context of a read has how old its answer may be.
type ageKey struct{}

// withAge reads that from ?max_lag= or the header Kv-Max-Lag.
func withAge(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text := r.Header.Get("Kv-Max-Lag")
		if r.URL.Path == "/kv/get" && r.URL.Query().Has("max_lag") {
			text = r.URL.Query().Get("max_lag")
		}
		if text == "" {
			next.ServeHTTP(w, r)
			return
		}
		age, err := time.ParseDuration(text)
		if err != nil || age <= 0 {
			kvapi.Refuse(w, "max_lag", "max_lag must be a duration above 0, such as 500ms")
			return
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), ageKey{}, age)))
	})
}
