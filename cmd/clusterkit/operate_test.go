package main

import (
	"encoding/base64"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/local"
	"github.com/skshohagmiah/clusterkit/replica"
)

// member starts a node, and stops it when the test ends.
func member(t *testing.T, o clusterkit.Options, declare ...func(*clusterkit.ClusterKit)) *clusterkit.ClusterKit {
	t.Helper()
	o.HTTPAddr, o.Logger = "127.0.0.1:0", slog.New(slog.DiscardHandler)
	if o.DataDir == "" {
		o.DataDir = t.TempDir()
	}
	ck, err := clusterkit.NewClusterKit(o)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range declare {
		f(ck)
	}
	if err := ck.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ck.Stop() })
	return ck
}

// TestOperations asks a real cluster for each of them.
func TestOperations(t *testing.T) {
	t.Parallel()
	first := member(t, clusterkit.Options{NodeID: "node-1"})
	addr := first.Snapshot().Node("node-1").IP
	joins := func(id string) { member(t, clusterkit.Options{NodeID: id, JoinAddr: addr}) }
	joins("node-2")
	joins("node-3")
	if err := first.SetCustomData(t.Context(), "flag", []byte{0, 1}); err != nil {
		t.Fatal(err)
	}
	ask := func(line string, want ...string) string {
		t.Helper()
		code, out, errs := command(t.Context(), append(strings.Fields(line), "--addr", addr)...)
		if code != exitDone {
			t.Fatalf("%s: exit %d, %s%s", line, code, out, errs)
		}
		wantParts(t, line, out+errs, want...)
		return out
	}
	node := func(id string) *clusterkit.Node { return first.Snapshot().Node(id) }

	ask("cordon node-2", "Done, with version ")
	if got := node("node-2").Intent; got != "cordon" {
		t.Errorf("what is wanted of node-2 is %q", got)
	}
	ask("status", "active, cordoned")
	ask("uncordon node-2 -o json", `"version": `)
	ask("weight node-3 4")
	if w := node("node-3").Weight; w != 4 {
		t.Errorf("the weight of node-3 is %d", w)
	}
	ask("pause --for=1h --reason=test")
	ask("status", "paused      healing and balancing, by an operator: test; for 1h0m0s")
	ask("resume")
	ask("rebalance")
	ask("plan --replication-factor=2", "Nothing was changed")
	ask("settings --replication-factor=4 --wait --timeout=1m", "replication-factor  4",
		"4 replicas wanted, but the nodes allow only 3")
	ask("settings --replication-factor=2 --wait --timeout=1m -o json", `"replication_factor": 2`)
	for _, p := range first.Snapshot().Partitions {
		if len(p.Replicas) != 2 || p.InSync() != 2 {
			t.Errorf("%s has %v, want two copies", p.ID, p.Replicas)
		}
	}
	ask("settings --replication-factor=3 --wait --timeout=1m")
	ask("split 32 --wait --timeout=1m", "Done, with version ")
	ask("split 32 -o json", `"version": `) // it has them
	if n := len(first.Snapshot().Partitions); n != 32 {
		t.Errorf("%d partitions, want 32", n)
	}
	ask("plan --remove=node-3 --add=node-9 --weight=node-2=3", "Nothing was changed", "node-9")
	joins("node-4")
	ask("replace node-2 node-4 --timeout=1m", "node-2 has ")
	if node("node-2") != nil {
		t.Error("node-2 is still a member")
	}
	ask("drain node-3 --wait --timeout=1m")
	ask("status", "active, drained", "16 per node (fullest 1.00 of its share)",
		"conflict    3 replicas wanted, but the nodes allow only 2")
	if p, r := first.Snapshot().Held("node-3"); p+r != 0 {
		t.Errorf("node-3 has %d primaries and %d replicas", p, r)
	}
	for _, p := range first.Snapshot().Partitions {
		if p.Primary != "node-4" {
			ask("move " + p.ID + " node-4 --wait --timeout=1m")
			break
		}
	}
	ask("restart node-4 --wait --timeout=1m", "Done")
	if code, _, errs := command(t.Context(), "restart", "--addr", addr); code != exitFailed ||
		!strings.Contains(errs, "no other in-sync replica") {
		t.Errorf("a restart of node-1 beside that of node-4: exit %d, %s", code, errs)
	}

	file := filepath.Join(t.TempDir(), "backup.json")
	if err := os.WriteFile(file, []byte(ask("backup", `"flag"`)), 0o600); err != nil {
		t.Fatal(err)
	}
	other := member(t, clusterkit.Options{NodeID: "node-1"})
	addr = other.Snapshot().Node("node-1").IP
	ask("restore "+file, "1 keys")
	if got, ok := other.GetCustomData("flag"); !ok || string(got) != "\x00\x01" {
		t.Errorf("restored %q, %v", got, ok)
	}
}

// TestBackupOfTables: a backup has the tables of package replica, and one that was cut short
// is refused.
func TestBackupOfTables(t *testing.T) {
	t.Parallel()
	var tables []*replica.Table[string]
	declare := func(ck *clusterkit.ClusterKit) {
		tables = append(tables, replica.New[string](ck, "names", replica.Options{}))
	}
	ask := func(ck *clusterkit.ClusterKit, args ...string) (code int, out, errs string) {
		return command(t.Context(), append(args, "--addr", ck.Snapshot().Node("node-1").IP)...)
	}
	old := member(t, clusterkit.Options{NodeID: "node-1"}, declare)
	// A piece ends with a key that is too long for a URL, and is too large to be sent before the node
	// has asked who this is.
	keys := []string{"ann", "bob", strings.Repeat("k", 400<<10)}
	for _, key := range keys {
		if err := tables[0].Set(t.Context(), key, "the value of "+key); err != nil {
			t.Fatal(err)
		}
	}
	code, all, errs := ask(old, "backup")
	if code != exitDone {
		t.Fatalf("exit %d, %s", code, errs)
	}
	file := filepath.Join(t.TempDir(), "backup")
	fresh := member(t, clusterkit.Options{NodeID: "node-1", Config: &clusterkit.Config{PartitionCount: 3}}, declare)
	short := strings.Split(strings.TrimSpace(all), "\n")
	head, _, _ := strings.Cut(all, `{"store"`)
	for _, text := range []string{head, strings.Join(short[:len(short)-1], "\n"), all} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		code, _, errs := ask(fresh, "restore", file)
		if whole := text == all; whole != (code == exitDone) || whole == strings.Contains(errs, "cut short") {
			t.Errorf("exit %d, %s", code, errs)
		}
	}
	for _, key := range keys {
		if got, err := tables[1].Get(t.Context(), key); got != "the value of "+key || err != nil {
			t.Errorf("%.20s is %.40q, %v", key, got, err)
		}
	}
}

// TestCompletion in a real shell: of commands, of their flags, and of commands below commands.
func TestCompletion(t *testing.T) {
	t.Parallel()
	code, script, errs := command(t.Context(), "completion", "bash")
	if code != exitDone {
		t.Fatalf("exit %d, %s", code, errs)
	}
	for line, want := range map[string]string{"dra": "drain", "drain --wa": "--wait", "cert c": "ca client"} {
		words := strings.Fields(line)
		script := fmt.Sprintf("%s\nCOMP_WORDS=(clusterkit %s); COMP_CWORD=%d; _clusterkit; echo ${COMPREPLY[@]}",
			script, line, len(words))
		out, err := exec.CommandContext(t.Context(), "bash", "-c", script).CombinedOutput()
		if got := strings.TrimSpace(string(out)); err != nil || got != want {
			t.Errorf("%s: got %q, %v, want %q", line, got, err, want)
		}
	}
	for _, shell := range []string{"zsh", "fish"} {
		_, out, _ := command(t.Context(), "completion", shell)
		wantParts(t, shell, out, "drain", "--wait")
	}
}

func TestKeys(t *testing.T) {
	t.Parallel()
	code, key, errs := command(t.Context(), "keys", "generate")
	if raw, err := base64.StdEncoding.DecodeString(strings.TrimSpace(key)); code != exitDone || err != nil ||
		len(raw) != 32 {
		t.Errorf("exit %d, %v %s, %d bytes", code, err, errs, len(raw))
	}
}

// TestWhoMayOperate a real node: who reads its DataDir, or has the token in a file.
func TestWhoMayOperate(t *testing.T) {
	t.Parallel()
	const token = "0123456789abcdef-for-tests"
	dir := t.TempDir()
	ck := member(t, clusterkit.Options{NodeID: "node-1", DataDir: dir, AuthToken: token})
	cordon := func(want int, args ...string) string {
		t.Helper()
		code, out, errs := command(t.Context(),
			append([]string{"post", "nodes/node-1/cordon", "--addr", ck.Snapshot().Node("node-1").IP}, args...)...)
		if code != want {
			t.Fatalf("exit %d, %s%s", code, out, errs)
		}
		return out + errs
	}
	wantParts(t, "on the node's machine", cordon(exitDone), "Done")
	own := filepath.Join(dir, local.File)
	if err := os.Rename(own, own+"-away"); err != nil {
		t.Fatal(err)
	}
	wantParts(t, "without a proof", cordon(exitFailed), "token")
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(token+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	wantParts(t, "with the token", cordon(exitDone, "--token-file="+file), "Done")
}
