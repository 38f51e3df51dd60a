package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/async/client"
	"github.com/skshohagmiah/clusterkit/examples/internal/launch"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/examples/internal/tablestats"
	"github.com/skshohagmiah/clusterkit/topology"
)

var discard = slog.New(slog.DiscardHandler)

// start starts a cluster of one node.
func start(t *testing.T) (*app, *clusterkit.ClusterKit) {
	t.Helper()
	o := clusterkit.Options{DataDir: t.TempDir(), Config: &clusterkit.Config{PartitionCount: 4}}
	var a *app
	ck := nodetest.Start(t, o, func(ck *clusterkit.ClusterKit) {
		opened, err := open(ck, launch.Env{Options: o}, discard)
		if err != nil {
			t.Fatal(err)
		}
		a = opened.(*app)
	})
	return a, ck
}

// waitCommitted returns when all acknowledged writes are committed and applied. A scan waits for that.
func waitCommitted(t *testing.T, a *app) {
	t.Helper()
	for _, err := range a.table.Keys(t.Context(), "") {
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestAPI_Responses(t *testing.T) {
	t.Parallel()
	a, _ := start(t)
	h := a.Handler()
	for _, c := range []struct {
		request, body string
		status        int
		contains      string
	}{
		{
			"POST /kv/set", `{"key":"k","value":"v"}`, 200,
			`"status":"ok","role":"primary","node":"node-1","partition":"partition-`,
		},
		{"GET /kv/get?key=k", "", 200, `{"key":"k","value":"v"}`},
		{"GET /kv/get?key=k&max_lag=500ms", "", 200, `{"key":"k","value":"v"}`},
		{"GET /kv/get?key=none&max_lag=500ms", "", 404, `"code":"key_not_found"`},
		{"GET /kv/get?key=k&max_lag=soon", "", 400, `"field":"max_lag"`},
		{"GET /kv/get?key=k&max_lag=-1s", "", 400, `"field":"max_lag"`},
		{"GET /kv/stats", "", 200, `"keys":1,"keys_as_primary":1,"disk_bytes":`},
		{"GET /kv/stats", "", 200, `"partitions":[{"partition":"partition-0","role":"primary","epoch":`},
		{"GET /metrics", "", 200, "kv_possible_losses_total 0\n"},
		{"POST /kv/delete", `{"key":"k"}`, 200, `"ok"`},
		{"GET /kv/get?key=k", "", 404, `"code":"key_not_found"`},
	} {
		method, target, _ := strings.Cut(c.request, " ")
		if target == "/kv/stats" {
			waitCommitted(t, a)
		}
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, target, strings.NewReader(c.body)))
		if response := w.Body.String(); w.Code != c.status || !strings.Contains(response, c.contains) {
			t.Errorf("%s %s: got %d %.600s, want %d %s", c.request, c.body, w.Code, response, c.status, c.contains)
		}
	}
}

// The stream has live events and earlier ones, and resumes after Last-Event-ID.
func TestEvents_StreamAndResume(t *testing.T) {
	t.Parallel()
	a, ck := start(t)
	for ck.Snapshot().Partitions[2].Primary == "" {
		if err := ck.WaitVersion(t.Context(), ck.Snapshot().Version+1); err != nil {
			t.Fatal(err)
		}
	}
	server := httptest.NewServer(a.Handler())
	t.Cleanup(server.Close) // when the streams have ended
	listen := func(last string) func() event {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL+"/kv/events", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Last-Event-ID", last)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = resp.Body.Close() })
		lines := bufio.NewScanner(resp.Body)
		return func() (e event) {
			for lines.Scan() {
				if data, ok := strings.CutPrefix(lines.Text(), "data: "); ok {
					if err := json.Unmarshal([]byte(data), &e); err != nil {
						t.Error(err)
					}
					return e
				}
			}
			t.Errorf("the stream ended: %v", lines.Err())
			return e
		}
	}
	next := listen("")
	a.losses.recordFailover(1)
	if e := next(); e.ID != 1 || e.Kind != "failover" || e.Partition != "partition-1" {
		t.Errorf("got %+v, want a failover of partition-1", e)
	}
	a.losses.recordDataLoss(topology.Event{
		Kind: topology.EventDataLoss, Partitions: []string{"partition-2", "partition-9"},
	})
	for name, next := range map[string]func() event{"live stream": next, "resumed stream": listen("1")} {
		if e := next(); e.ID != 2 || e.Kind != "empty" || e.Partition != "partition-2" {
			t.Errorf("%s: got %+v, want that partition-2 is empty", name, e)
		}
	}
	for range maxEvents {
		a.losses.recordDataLoss(topology.Event{
			Kind: topology.EventDataLoss, Partitions: []string{"partition-0"},
		})
	}
	if e := listen("")(); e.ID != 3 {
		t.Errorf("the oldest of %d events is %d, want 3", 2+maxEvents, e.ID)
	}
}

// The test checks that writes are applied in call order, with and without batching, and that
// a client reads its own writes.
func TestClient_KeepsWriteOrder(t *testing.T) {
	t.Parallel()
	_, ck := start(t)
	seeds := []string{ck.Snapshot().Nodes[0].IP}
	for name, linger := range map[string]time.Duration{"batched": time.Millisecond, "unbatched": 0} {
		c, err := client.NewClient(seeds, client.WithLinger(linger))
		if err != nil {
			t.Fatal(err)
		}
		const keys, rounds = 20, 300
		for i := range rounds {
			for k := range keys {
				err := c.Set(fmt.Sprint(name, k), fmt.Sprint(i))
				if i%7 == 6 {
					err = c.Delete(fmt.Sprint(name, k))
				}
				if err != nil {
					t.Fatal(err)
				}
			}
			if got, err := c.Get(name + "0"); i%7 != 6 && (got != fmt.Sprint(i) || err != nil) {
				t.Errorf("%s: got %q, %v after writing %d", name, got, err, i)
			}
			if linger == 0 && i == 20 {
				break // each waits for the disk
			}
		}
		if err := c.Set("", "v"); err == nil {
			t.Error("Set accepted an empty key")
		}
		if err := c.Set("k", strings.Repeat("v", 1<<20+1)); err == nil {
			t.Error("Set accepted an oversized value")
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		if err := c.Set("k", "v"); err == nil {
			t.Error("Set succeeded after Close")
		}
	}
}

// splitPartitions repeats a split that was aborted, as a slow write does on a busy machine.
func splitPartitions(ctx context.Context, ck *clusterkit.ClusterKit, count int) (err error) {
	for range 50 {
		if err = ck.Admin().SplitPartitions(ctx, count); !errors.Is(err, clusterkit.ErrConflict) {
			break
		}
	}
	return err
}

// The test checks that a client keeps working while partitions split, and that each key ends up
// in exactly one partition.
func TestClient_WorksThroughSplits(t *testing.T) {
	t.Parallel()
	a, ck := start(t)
	c, err := client.NewClient([]string{ck.Snapshot().Nodes[0].IP})
	if err != nil {
		t.Fatal(err)
	}
	const keys = 200
	round := 0
	write := func(rounds int) {
		for range rounds {
			round++
			for k := range keys {
				if err := c.Set(fmt.Sprint(k), fmt.Sprint(round)); err != nil {
					t.Fatal(err)
				}
			}
		}
	}
	for _, count := range []int{8, 16} {
		split := make(chan error)
		write(1)
		go func() { split <- splitPartitions(t.Context(), ck, count) }()
		for done := false; !done; {
			write(1)
			select {
			case err := <-split:
				if done = true; err != nil {
					t.Fatal(err)
				}
			default:
			}
		}
		write(20)
	}
	if err := c.Flush(); err != nil {
		t.Error(err)
	}
	for k := range keys {
		if got, err := c.Get(fmt.Sprint(k)); got != fmt.Sprint(round) || err != nil {
			t.Fatalf("%d: got %q, %v after %d rounds", k, got, err, round)
		}
	}
	waitCommitted(t, a)
	held, err := tablestats.Collect(t.Context(), ck, a.table)
	if held.Keys != keys || len(held.Partitions) != 16 || err != nil {
		t.Errorf("%d keys in %d partitions, want %d in 16; %v", held.Keys, len(held.Partitions), keys, err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}

func TestFlush_ReportsFailedWrites(t *testing.T) {
	t.Parallel()
	_, ck := start(t)
	c, err := client.NewClient([]string{ck.Snapshot().Nodes[0].IP}, client.WithTimeout(100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	for c.Set("k", "v") != nil || c.Flush() != nil { // until the client has the topology
	}
	if err := ck.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := c.Set("k", "w"); err != nil {
		t.Error(err)
	}
	if err := c.Flush(); err == nil || !strings.Contains(err.Error(), "1 queued writes failed") {
		t.Errorf("Flush without a cluster: got %v, want an error for 1 write", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := c.GetContext(ctx, "k"); err == nil {
		t.Error("read without a cluster: got nil, want an error")
	}
}
