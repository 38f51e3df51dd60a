//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// startProcessCluster starts a cluster of three voters, each in its own process.
// If table is not empty, every node opens a replicated table with that name.
func startProcessCluster(t *testing.T, table string) (*cluster.Cluster, context.Context) {
	t.Helper()
	if testing.Short() {
		t.Skip("starts processes")
	}
	binary, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	c, err := cluster.New(t.Context(), binary, cluster.Spec{
		Dir: t.TempDir(), Nodes: 3, Partitions: 16, Replicas: 3,
		Env: map[string]string{nodeModeEnv: "1", tableNameEnv: table},
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(func() {
		cancel()
		c.Close()
		if t.Failed() {
			for _, n := range c.Nodes() {
				t.Logf("%s:\n%s", n.ID, n.Output())
			}
		}
	})
	if err := c.Form(ctx); err != nil {
		t.Fatal(err)
	}
	if err := c.WaitVoters(ctx, 3); err != nil {
		t.Fatal(err)
	}
	return c, ctx
}

// waitInSync waits until every replica is in-sync.
func waitInSync(t *testing.T, ctx context.Context, c *cluster.Cluster) {
	t.Helper()
	if err := c.Wait(ctx, "every replica to be in-sync",
		func(v cluster.Views) bool { return v.Agree() && v.Healthy() }); err != nil {
		t.Fatal(err)
	}
}

// kvRequest sends one request to a node's fileStore.
func kvRequest(ctx context.Context, method, addr, key, value string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return httpRequest(ctx, method, addr+"/?key="+url.QueryEscape(key), value)
}

// httpRequest sends a request to target, a URL without a scheme, and returns the response body.
func httpRequest(ctx context.Context, method, target, body string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+target, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	b, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s: %s", resp.Status, b)
	}
	return string(b), err
}

// mustRunCLI runs one command line and returns its standard output. It fails the test on a non-zero exit code.
func mustRunCLI(t *testing.T, ctx context.Context, args ...string) string {
	t.Helper()
	code, out, stderr := runCLI(ctx, args...)
	if code != exitOK {
		t.Fatalf("clusterkit %s: exit %d: %s%s", strings.Join(args, " "), code, out, stderr)
	}
	return out
}

// Two of three nodes are lost with their disks. The test recovers the third node,
// checks its data, and lets a lost node rejoin.
func TestRecover_SingleSurvivorServesAllData(t *testing.T) {
	c, ctx := startProcessCluster(t, "")
	const keys = 40
	key := func(i int) string { return fmt.Sprintf("user:%d", i) }
	for i := range keys {
		for _, n := range c.Nodes() { // the replication factor is 3, so every node holds every key
			if _, err := kvRequest(ctx, http.MethodPut, n.Addr(cluster.KV), key(i), "value of "+key(i)); err != nil {
				t.Fatal(err)
			}
		}
	}
	waitInSync(t, ctx, c) // under load, a slow node may have dropped out of the in-sync set
	addr := c.Nodes()[1].Addr(cluster.HTTP)
	wantContains(t, "status", mustRunCLI(t, ctx, "status", "--addr", addr), "16 healthy", "node-3", "voter")
	wantContains(t, "key", mustRunCLI(t, ctx, "key", "--addr", addr, key(1)), "primary", "node-",
		"replicas", "healthy")

	recovered := c.Nodes()[2]
	dataDir := recovered.DataPath()
	code, _, stderr := runCLI(ctx, "recover", "--data-dir", dataDir, "--yes")
	if code != exitFailed || !strings.Contains(stderr, "another process uses this DataDir") ||
		!strings.Contains(stderr, "Nothing was changed") {
		t.Fatalf("recover on a running node: got exit %d, %s; want a lock error", code, stderr)
	}
	waitInSync(t, ctx, c) // the survivor must be in-sync for every partition
	for _, n := range c.Nodes()[:2] {
		if err := n.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(n.Dir); err != nil {
			t.Fatal(err)
		}
	}
	if err := recovered.Kill(); err != nil {
		t.Fatal(err)
	}
	var state inspectJSON
	inspectOutput := mustRunCLI(t, ctx, "inspect", "--json", "--data-dir", dataDir)
	if err := json.Unmarshal([]byte(inspectOutput), &state); err != nil {
		t.Fatal(err)
	}
	if state.NodeID != recovered.ID || state.LastIndex == 0 || state.LastTerm == 0 || len(state.Voters) != 3 ||
		len(state.Nodes) != 3 {
		t.Errorf("inspect = %+v, want %s with a non-empty log and three members", state, recovered.ID)
	}
	wantContains(t, "inspect", mustRunCLI(t, ctx, "inspect", "--data-dir", dataDir),
		"last entry", "node-1=127.0.0.1")
	wantContains(t, "the dry run", mustRunCLI(t, ctx, "recover", "--data-dir", dataDir, "--node", recovered.ID),
		"only voters: node-3=", "node-1, node-2: no votes", "No partition", "--yes")
	if backups, _ := filepath.Glob(filepath.Join(dataDir, "recover-backup-*")); backups != nil {
		t.Errorf("the dry run created %v, want no backup", backups)
	}
	wantContains(t, "recover", mustRunCLI(t, ctx, "recover", "--data-dir", dataDir, "--yes"),
		"Done", "recover-backup-", "Start node-3")

	start := time.Now()
	if err := recovered.Start(); err != nil {
		t.Fatal(err)
	}
	leader, err := c.Leader(ctx)
	if err != nil || leader != recovered {
		t.Fatalf("leader = %v, %v; want %s", leader, err, recovered.ID)
	}
	t.Logf("/consensus/leader responded %v after startup", time.Since(start).Round(time.Millisecond))
	err = c.Wait(ctx, "the survivor to become primary of every partition", func(v cluster.Views) bool {
		return v.Replaced(c.Nodes()[:2]...)
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("failover completed %v after startup", time.Since(start).Round(time.Millisecond))
	for i := range keys {
		if got := readWithRetry(t, ctx, recovered.Addr(cluster.KV), key(i)); got != "value of "+key(i) {
			t.Errorf("%s = %q, want %q", key(i), got, "value of "+key(i))
		}
	}
	rejoinWithEmptyDisk(t, ctx, c, recovered)
}

// readWithRetry reads a key, and retries until the node has become its primary.
func readWithRetry(t *testing.T, ctx context.Context, addr, key string) string {
	t.Helper()
	for {
		got, err := kvRequest(ctx, http.MethodGet, addr, key, "")
		if err == nil {
			return got
		}
		select {
		case <-ctx.Done():
			t.Fatalf("read %s: %v", key, err)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// rejoinWithEmptyDisk restarts node-2 with an empty data directory, and waits until it is
// a voter with a replica of every partition.
func rejoinWithEmptyDisk(t *testing.T, ctx context.Context, c *cluster.Cluster, recovered *cluster.Node) {
	t.Helper()
	if err := os.MkdirAll(c.Nodes()[1].Dir, 0o755); err != nil {
		t.Fatal(err)
	}
	seed := recovered.Addr(cluster.HTTP)
	if err := os.WriteFile(filepath.Join(c.Nodes()[1].Dir, joinFile), []byte(seed), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := c.Nodes()[1].Start(); err != nil {
		t.Fatal(err)
	}
	err := c.Wait(ctx, "node-2 to hold a replica of every partition", func(v cluster.Views) bool {
		return len(v) == 2 && v.AllPartitions(func(p api.PartitionDocument) bool {
			return p.PrimaryNode == "node-2" || slices.Contains(p.ReplicaNodes, "node-2")
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.WaitVoters(ctx, 2); err != nil {
		t.Fatal(err)
	}
}

// The test recovers one of three stopped nodes. The other two must then rejoin
// with their old data directories.
func TestRecover_SurvivorsRejoinWithOldData(t *testing.T) {
	c, ctx := startProcessCluster(t, "")
	for _, n := range c.Nodes() {
		if err := n.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	recovered := c.Nodes()[1]
	// Two of three voters are a majority, so the dry run must warn that recovery is unnecessary.
	keepNode2 := "node-2=" + recovered.Addr(cluster.Raft)
	keepNode3 := "node-3=" + c.Nodes()[2].Addr(cluster.Raft)
	out := mustRunCLI(t, ctx, "recover", "--data-dir", recovered.DataPath(), "--keep", keepNode2, "--keep", keepNode3)
	wantContains(t, "the dry run", out, "no recovery is needed", keepNode2+" "+keepNode3)
	mustRunCLI(t, ctx, "recover", "--data-dir", recovered.DataPath(), "--yes")
	if err := recovered.Start(); err != nil {
		t.Fatal(err)
	}
	if leader, err := c.Leader(ctx); err != nil || leader != recovered {
		t.Fatalf("leader = %v, %v; want %s", leader, err, recovered.ID)
	}
	for i, n := range []*cluster.Node{c.Nodes()[2], c.Nodes()[0]} { // leadership may move from here on
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
		// The recovered node and i+1 other nodes are running now.
		if err := c.Wait(ctx, n.ID+" to be active",
			func(v cluster.Views) bool { return len(v) == i+2 && v.Agree() }); err != nil {
			t.Fatal(err)
		}
		if err := c.WaitVoters(ctx, i+2); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.WaitSettled(ctx); err != nil {
		t.Fatal(err)
	}
}

// The test splits the partitions twice under concurrent writes. No write may fail,
// and every write must survive the crash of a node.
func TestSplit_LosesNoWritesUnderLoad(t *testing.T) {
	c, ctx := startProcessCluster(t, "values")
	waitInSync(t, ctx, c)
	writeCtx, stop := context.WithCancel(ctx)
	written := make([]int, 8)           // number of writes, per writer
	longest := make([]time.Duration, 8) // highest latency, per writer
	writeDone := make(chan struct{})    // signals a completed write, if waitForWrites is receiving
	waitForWrites := func() {
		for range 200 {
			select {
			case <-writeDone:
			case <-ctx.Done():
				t.Fatal("timed out waiting for writes")
			}
		}
	}
	var writers sync.WaitGroup
	for w := range written {
		writers.Go(func() {
			for ; writeCtx.Err() == nil; written[w]++ {
				start := time.Now()
				path := fmt.Sprintf("%s/table/%d-%d", c.Nodes()[written[w]%3].Addr(cluster.KV), w, written[w])
				if got, err := httpRequest(ctx, http.MethodPut, path, "1"); err != nil {
					t.Errorf("PUT %s: got response %q, error %v; want success", path, got, err)
				}
				longest[w] = max(longest[w], time.Since(start))
				select {
				case writeDone <- struct{}{}:
				default:
				}
			}
		})
	}
	for _, count := range []string{"32", "64"} {
		waitForWrites()
		// On a busy machine a write can take too long, which aborts the split. ctx limits the attempts.
		for {
			code, out, stderr := runCLI(ctx, "split", count, "--wait", "--addr", c.Nodes()[1].Addr(cluster.HTTP))
			if code == exitOK {
				break
			}
			if !strings.Contains(stderr, "was aborted") {
				t.Fatalf("clusterkit split %s: exit %d: %s%s", count, code, out, stderr)
			}
		}
	}
	waitForWrites()
	stop()
	writers.Wait()
	if err := c.Nodes()[0].Kill(); err != nil {
		t.Fatal(err)
	}
	total := 0
	for w, n := range written {
		total += n
		for i := range n {
			// Alternate between the two surviving nodes.
			path := fmt.Sprintf("%s/table/%d-%d", c.Nodes()[1+i%2].Addr(cluster.KV), w, i)
			if got, err := httpRequest(ctx, http.MethodGet, path, ""); strings.TrimSpace(got) != "1" {
				t.Fatalf("value %d of writer %d: got %q, %v; want 1", i, w, got, err)
			}
		}
	}
	t.Logf("%d writes, of which the longest took %v", total, slices.Max(longest))
	wantContains(t, "status", mustRunCLI(t, ctx, "status", "--addr", c.Nodes()[1].Addr(cluster.HTTP)), "partitions  64")
}
