package main

import (
	"bufio"
	"context"
	"encoding/json"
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
	"github.com/skshohagmiah/clusterkit/examples/internal/ops"
	"github.com/skshohagmiah/clusterkit/examples/internal/store"
	"github.com/skshohagmiah/clusterkit/replica"
)

var discard = slog.New(slog.DiscardHandler)

// start starts a cluster of one node.
func start(t *testing.T) (*app, *clusterkit.ClusterKit) {
	t.Helper()
	o := clusterkit.Options{DataDir: t.TempDir(), Config: &clusterkit.Config{PartitionCount: 4}}
	var a *app
	ck := nodetest.Start(t, o, func(ck *clusterkit.ClusterKit) {
		opened, err := open(ck, launch.Env{Options: o, Get: func(string) string { return "" }}, discard)
		if err != nil {
			t.Fatal(err)
		}
		a = opened.(*app)
	})
	return a, ck
}

func TestAPI(t *testing.T) {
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
		{
			"GET /kv/stats", "", 200,
			`"max_lag_writes":10000,"lag_writes":0,"partitions":[{"partition":"partition-0","role":"primary","epoch":`,
		},
		{"GET /metrics", "", 200, "kv_replication_max_lag_writes 10000\n"},
		{"GET /metrics", "", 200, `kv_replication_behind_seconds{partition="partition-0"} 0`},
		{"POST /kv/delete", `{"key":"k"}`, 200, `"ok"`},
		{"GET /kv/get?key=k", "", 404, `"code":"key_not_found"`},
	} {
		method, target, _ := strings.Cut(c.request, " ")
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, target, strings.NewReader(c.body)))
		if answer := w.Body.String(); w.Code != c.status || !strings.Contains(answer, c.contains) {
			t.Errorf("%s %s: got %d %.600s, want %d %s", c.request, c.body, w.Code, answer, c.status, c.contains)
		}
	}
}

// TestEvents: losses are told as they happen, to who asks later too, and once to who resumes.
func TestEvents(t *testing.T) {
	t.Parallel()
	const maxEvents = 256 // README.md
	type event struct {
		ID, Writes, Bound int
		Kind              string `json:"event"`
		Partition, Node   string
		Epoch             uint64
	}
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
	a.report.Lost(replica.Loss{Partition: 1, Epoch: 7, Node: "node-2", Changes: 100})
	if e := next(); e.Kind != "failover" || e.Partition != "partition-1" || e.Epoch != 7 || e.Node != "node-2" ||
		e.Writes != 0 || e.Bound != 10_000 {
		t.Errorf("a failover is told as %+v", e)
	}
	a.report.Lost(replica.Loss{Partition: 1, Epoch: 7, Node: "node-2", Changes: 3, Known: true})
	for who, next := range map[string]func() event{"who listens": next, "who resumes": listen("1")} {
		if e := next(); e.ID != 2 || e.Kind != "lost" || e.Writes != 3*ops.Most {
			t.Errorf("%s is told of a loss as %+v", who, e)
		}
	}
	a.report.Empty(clusterkit.DataLoss{Partitions: []string{"partition-2", "partition-9"}})
	if e := next(); e.Kind != "empty" || e.Partition != "partition-2" {
		t.Errorf("an empty partition is told as %+v", e)
	}
	for range maxEvents {
		a.report.Empty(clusterkit.DataLoss{Partitions: []string{"partition-0"}})
	}
	if e := listen("")(); e.ID != 4 {
		t.Errorf("the oldest of %d events is %d, want 4", 3+maxEvents, e.ID)
	}
}

// TestClient: writes are carried out in the order of their calls, together or one by one, and
// a client reads its own.
func TestClient(t *testing.T) {
	t.Parallel()
	_, ck := start(t)
	seeds := []string{ck.Snapshot().Nodes[0].IP}
	for name, linger := range map[string]time.Duration{"together": time.Millisecond, "one by one": 0} {
		c, err := client.NewClient(seeds, client.WithLinger(linger))
		if err != nil {
			t.Fatal(err)
		}
		const keys, rounds = 20, 300 // more than travel in one batch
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
			if got, err := c.Get(name + "0"); i%50 == 0 && (got != fmt.Sprint(i) || err != nil) {
				t.Errorf("%s: got %q, %v after writing %d", name, got, err, i)
			}
			if linger == 0 && i == 20 {
				break // each waits for the disk
			}
		}
		if err := c.Set("", "v"); err == nil {
			t.Error("an empty key is taken")
		}
		if err := c.Set("k", strings.Repeat("v", 1<<20)); err == nil {
			t.Error("a value is taken that no command can have")
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
		if err := c.Set("k", "v"); err == nil {
			t.Error("a client that is closed takes a write")
		}
	}
}

// TestSplits: a client goes on while partitions become two, and each key is in one of them.
func TestSplits(t *testing.T) {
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
		go func() { split <- ck.Admin().SplitPartitions(t.Context(), count) }()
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
	if held, err := a.data.Stats(ck); held.Keys != keys || len(held.Partitions) != 16 || err != nil {
		t.Errorf("%d keys in %d partitions, want %d in 16; %v", held.Keys, len(held.Partitions), keys, err)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}

// TestGivenUp: Flush tells of writes that nobody has answered.
func TestGivenUp(t *testing.T) {
	t.Parallel()
	_, ck := start(t)
	c, err := client.NewClient([]string{ck.Snapshot().Nodes[0].IP}, client.WithTimeout(100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	for c.Set("k", "v") != nil || c.Flush() != nil { // the map comes first
	}
	if err := ck.Stop(); err != nil {
		t.Fatal(err)
	}
	if err := c.Set("k", "w"); err != nil {
		t.Error(err)
	}
	if err := c.Flush(); err == nil || !strings.Contains(err.Error(), "1 writes were given up") {
		t.Errorf("a write to nobody ends with %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := c.GetContext(ctx, "k"); err == nil {
		t.Error("nobody answers a read")
	}
}

func TestSettings(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"MAX_LAG=1000 GATHER=0 ACK=durable LOG_KEEP=5": "", "MAX_LAG=999": "MAX_LAG", "MAX_LAG=many": "MAX_LAG",
		"GATHER=-1ms": "GATHER", "GATHER=1": "GATHER",
	} {
		env := make(map[string]string)
		for _, v := range strings.Fields(text) {
			name, value, _ := strings.Cut(v, "=")
			env[name] = value
		}
		_, _, err := settings(func(name string) string { return env[name] }, discard)
		if (want == "") != (err == nil) || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// TestEarlierData: a node does not begin on what an earlier version wrote, and says so.
func TestEarlierData(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	old, err := store.Open(dir+"/kv", discard)
	if err != nil {
		t.Fatal(err)
	}
	if err := old.Bind("a cluster"); err != nil {
		t.Fatal(err)
	}
	if err := old.Close(); err != nil {
		t.Fatal(err)
	}
	env := launch.Env{Options: clusterkit.Options{DataDir: dir}, Get: func(string) string { return "" }}
	if _, err := open(nil, env, discard); err == nil ||
		!strings.Contains(err.Error(), "start it with a new DATA_DIR") {
		t.Errorf("got %v", err)
	}
}
