package main

import (
	"context"
	"encoding/base64"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/replica"
)

// startNode starts an in-process node, waits until it is ready, and stops it when the test finishes.
// It calls the setup functions before it starts the node.
func startNode(t *testing.T, o clusterkit.Options, setup ...func(*clusterkit.ClusterKit)) *clusterkit.ClusterKit {
	t.Helper()
	o.HTTPAddr = "127.0.0.1:0"
	o.Logger = slog.New(slog.DiscardHandler)
	if o.DataDir == "" {
		o.DataDir = t.TempDir()
	}
	ck, err := clusterkit.NewClusterKit(o)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range setup {
		f(ck)
	}
	if err := ck.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() })
	// Start returns after five seconds even if the node is not a member yet.
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	if err := ck.WaitReady(ctx); err != nil {
		t.Fatal(err)
	}
	return ck
}

// The test runs the administrative commands in sequence against one real cluster.
func TestCommands_AdministerRealCluster(t *testing.T) {
	t.Parallel()
	first := startNode(t, clusterkit.Options{NodeID: "node-1"})
	addr := first.Snapshot().Node("node-1").IP
	join := func(id string) { startNode(t, clusterkit.Options{NodeID: id, JoinAddr: addr}) }
	join("node-2")
	join("node-3")
	if err := first.CustomData().Set(t.Context(), "flag", []byte{0, 1}); err != nil {
		t.Fatal(err)
	}
	mustRun := func(line string, want ...string) string {
		t.Helper()
		code, out, stderr := runCLI(t.Context(), append(strings.Fields(line), "--addr", addr)...)
		if code != exitOK {
			t.Fatalf("%s: exit %d, %s%s", line, code, out, stderr)
		}
		wantContains(t, line, out+stderr, want...)
		return out
	}
	node := func(id string) *clusterkit.Node { return first.Snapshot().Node(id) }

	mustRun("cordon node-2", "Done (topology version ")
	if got := node("node-2").Intent; got != "cordon" {
		t.Errorf("intent of node-2 = %q, want cordon", got)
	}
	mustRun("status", "active, cordoned")
	mustRun("uncordon node-2 -o json", `"version": `)
	mustRun("weight node-3 4")
	if w := node("node-3").Weight; w != 4 {
		t.Errorf("weight of node-3 = %d, want 4", w)
	}
	mustRun("pause --for=1h --reason=test")
	mustRun("status", "warning     healing and balancing are paused for 1h0m0s by an operator (test)")
	mustRun("resume")
	mustRun("rebalance")
	mustRun("plan --replication-factor=2", "Nothing was changed")
	mustRun("settings --replication-factor=4 --wait --timeout=1m", "replication-factor    4",
		"4 replicas wanted, but the nodes allow only 3")
	mustRun("settings --replication-factor=2 --wait --timeout=1m -o json", `"replication_factor": 2`)
	for _, p := range first.Snapshot().Partitions {
		if len(p.Replicas) != 2 || p.InSync() != 2 {
			t.Errorf("%s has %v, want two in-sync replicas", p.ID, p.Replicas)
		}
	}
	mustRun("settings --replication-factor=3 --wait --timeout=1m")
	mustRun("split 32 --wait --timeout=1m", "Done (topology version ")
	mustRun("split 32 -o json", `"version": `) // repeating a split is a no-op
	if n := len(first.Snapshot().Partitions); n != 32 {
		t.Errorf("%d partitions, want 32", n)
	}
	mustRun("plan --remove=node-3 --add=node-9 --weight=node-2=3", "Nothing was changed", "node-9")
	join("node-4")
	mustRun("leave node-2 --wait --timeout=1m", "node-2 has ")
	if node("node-2") != nil {
		t.Error("node-2 is still a member")
	}
	mustRun("drain node-3 --wait --timeout=1m")
	mustRun("settings --wait --timeout=1m") // Primaries may still be moving between the other nodes.
	mustRun("status", "active, drained", "16 per node (max 1.00x fair share)",
		"warning     3 replicas wanted, but the nodes allow only 2")
	if primaries, replicas := raftState(first).ReplicaCounts("node-3"); primaries+replicas != 0 {
		t.Errorf("node-3 has %d primaries and %d replicas after the drain, want none", primaries, replicas)
	}
	for _, p := range first.Snapshot().Partitions {
		if p.Primary != "node-4" {
			mustRun("move " + p.ID + " node-4 --wait --timeout=1m")
			mustRun("status", "pinned      primary of "+p.ID+" on node-4")
			mustRun("unpin "+p.ID, "Done")
			if pinned := raftState(first).Partitions[p.Index].PinnedPrimary(); pinned != nil {
				t.Errorf("%s is still pinned on %s", p.ID, pinned.Node)
			}
			mustRun("settings --wait --timeout=1m") // The planner may now move the partition again.
			break
		}
	}
	mustRun("restart node-4 --wait --timeout=1m", "Done")
	if code, _, stderr := runCLI(t.Context(), "restart", "--addr", addr); code != exitFailed ||
		!strings.Contains(stderr, "no other in-sync replica") {
		t.Errorf("restart of node-1 while node-4 restarts: got exit %d, %s; want a rejection", code, stderr)
	}

	file := filepath.Join(t.TempDir(), "backup.json")
	if err := os.WriteFile(file, []byte(mustRun("backup", `"flag"`)), 0o600); err != nil {
		t.Fatal(err)
	}
	other := startNode(t, clusterkit.Options{NodeID: "node-1"})
	addr = other.Snapshot().Node("node-1").IP
	mustRun("restore "+file, "1 keys")
	if got, ok := other.CustomData().Get("flag"); !ok || string(got) != "\x00\x01" {
		t.Errorf("restored value = %q, %v; want the original bytes", got, ok)
	}
}

// A backup includes replicated tables, and fits a cluster of another name. Restore rejects a truncated file.
func TestBackup_RestoresTables(t *testing.T) {
	t.Parallel()
	var tables []*replica.Table[string]
	openTable := func(ck *clusterkit.ClusterKit) {
		tables = append(tables, replica.New[string](ck, "names", replica.Options{}))
	}
	runOn := func(ck *clusterkit.ClusterKit, args ...string) (code int, out, stderr string) {
		return runCLI(t.Context(), append(args, "--addr", ck.Snapshot().Node("node-1").IP)...)
	}
	source := startNode(t, clusterkit.Options{NodeID: "node-1"}, openTable)
	// The chunks are so large that the node's authentication challenge arrives before the request body is sent.
	value := strings.Repeat("v", 400<<10)
	keys := []string{"ann", "bob", strings.Repeat("k", replica.MaxKeyBytes)}
	for _, key := range keys {
		if err := tables[0].Set(t.Context(), key, value+key); err != nil {
			t.Fatal(err)
		}
	}
	code, fullBackup, stderr := runOn(source, "backup")
	if code != exitOK {
		t.Fatalf("got exit %d, stderr %q; want success", code, stderr)
	}
	file := filepath.Join(t.TempDir(), "backup")
	config := &clusterkit.Config{ClusterName: "staging", PartitionCount: 3}
	target := startNode(t, clusterkit.Options{NodeID: "node-1", Config: config}, openTable)
	lines := strings.Split(strings.TrimSpace(fullBackup), "\n")
	withoutLastChunk := strings.Join(lines[:len(lines)-1], "\n")
	headerOnly, _, _ := strings.Cut(fullBackup, `{"store"`)
	for _, text := range []string{headerOnly, withoutLastChunk, fullBackup} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		code, _, stderr := runOn(target, "restore", file)
		complete := text == fullBackup
		reportedTruncation := strings.Contains(stderr, "truncated")
		if complete != (code == exitOK) || complete == reportedTruncation {
			t.Errorf("restore (complete file: %v): got exit %d, %s", complete, code, stderr)
		}
	}
	for _, key := range keys {
		if got, err := tables[1].Get(t.Context(), key); got != value+key || err != nil {
			t.Errorf("Get(%.20s) = %.40q, %v; want the original value", key, got, err)
		}
	}
	if name := target.Snapshot().Config.ClusterName; name != "staging" {
		t.Errorf("the restore has renamed the cluster to %q", name)
	}
}

func TestRestore_WritesNothingIfATableHasAnotherType(t *testing.T) {
	t.Parallel()
	var carts, names *replica.Table[string]
	declareCarts := func(ck *clusterkit.ClusterKit) { carts = replica.New[string](ck, "carts", replica.Options{}) }
	declareNames := func(ck *clusterkit.ClusterKit) { names = replica.New[string](ck, "names", replica.Options{}) }
	ctx := t.Context()
	source := startNode(t, clusterkit.Options{NodeID: "node-1"}, declareCarts, declareNames)
	err := errors.Join(carts.Set(ctx, "ann", "tea"), names.Set(ctx, "ann", "Ann"),
		source.CustomData().Set(ctx, "flag", []byte("on")))
	if err != nil {
		t.Fatal(err)
	}
	code, backup, stderr := runCLI(ctx, "backup", "--addr", source.Snapshot().Node("node-1").IP)
	if code != exitOK {
		t.Fatalf("backup: exit %d, %s", code, stderr)
	}
	file := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(file, []byte(backup), 0o600); err != nil {
		t.Fatal(err)
	}

	declareNumbers := func(ck *clusterkit.ClusterKit) { replica.New[int](ck, "names", replica.Options{}) }
	target := startNode(t, clusterkit.Options{NodeID: "node-1"}, declareCarts, declareNumbers)
	code, _, stderr = runCLI(ctx, "restore", file, "--addr", target.Snapshot().Node("node-1").IP)
	if code != exitFailed || !strings.Contains(stderr, `table "names"`) {
		t.Errorf("restore into another type: exit %d, %s; want an error that names it", code, stderr)
	}
	_, hasFlag := target.CustomData().Get("flag")
	if _, err := carts.Get(ctx, "ann"); hasFlag || !errors.Is(err, replica.ErrNotFound) {
		t.Errorf("the refused restore has written data: metadata %v, Get returns %v", hasFlag, err)
	}
}

func TestKeys_Generates32ByteKey(t *testing.T) {
	t.Parallel()
	code, key, stderr := runCLI(t.Context(), "keys", "generate")
	if raw, err := base64.StdEncoding.DecodeString(strings.TrimSpace(key)); code != exitOK || err != nil ||
		len(raw) != 32 {
		t.Errorf("got exit %d, %v %s, %d bytes; want a 32-byte key", code, err, stderr, len(raw))
	}
}

// A caller must either be able to read the node's data directory or have the token.
func TestOperation_RequiresLocalAccessOrToken(t *testing.T) {
	t.Parallel()
	const token = "0123456789abcdef-for-tests"
	dir := t.TempDir()
	ck := startNode(t, clusterkit.Options{
		NodeID: "node-1", DataDir: dir,
		Security: clusterkit.Security{AuthToken: token},
	})
	cordon := func(want int, args ...string) string {
		t.Helper()
		code, out, stderr := runCLI(t.Context(),
			append([]string{"cordon", "node-1", "--addr", ck.Snapshot().Node("node-1").IP}, args...)...)
		if code != want {
			t.Fatalf("got exit %d, want %d; output: %s%s", code, want, out, stderr)
		}
		return out + stderr
	}
	wantContains(t, "with local authentication", cordon(exitOK), "Done")
	secretFile := filepath.Join(dir, localauth.TokenFile)
	wantContains(t, "with a wrong token", cordon(exitFailed, "--token=x"+token), "invalid token")
	if err := os.Rename(secretFile, secretFile+"-away"); err != nil {
		t.Fatal(err)
	}
	wantContains(t, "without credentials", cordon(exitFailed), "token")
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(token+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	wantContains(t, "with the token", cordon(exitOK, "--token-file="+file), "Done")
}

func TestRestore_RejectsFileWithoutClusterID(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(file, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	code, _, stderr := runCLI(t.Context(), "restore", file, "--addr", startFakeNode(t, nil))
	if code != exitFailed {
		t.Errorf("exit %d, want %d", code, exitFailed)
	}
	wantContains(t, "the error", stderr, "not a cluster backup (cluster_id is missing)")
}
