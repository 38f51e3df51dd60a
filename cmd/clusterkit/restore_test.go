package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica"
)

// restoreHeader restores a backup that has no chunks.
func restoreHeader(t *testing.T, addr string, header backup.Header) (code int, output string) {
	t.Helper()
	header.ClusterID = "source"
	var content strings.Builder
	writer, err := backup.NewWriter(&content, header)
	if err != nil {
		t.Fatal(err)
	}
	if err := writer.Finish(); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(path, []byte(content.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	code, stdout, stderr := runCLI(t.Context(), "restore", path, "--addr", addr)
	return code, stdout + stderr
}

func TestRestore_ProtectsTheTarget(t *testing.T) {
	t.Parallel()
	ck := startNode(t, clusterkit.Options{NodeID: "node-1"})
	addr := ck.Snapshot().Node("node-1").IP

	t.Run("settings and epochs", func(t *testing.T) {
		before := raftState(ck)
		settings := api.SettingsDocument{ReplicationFactor: 2, MinInSyncReplicas: 2}
		code, output := restoreHeader(t, addr, backup.Header{Settings: settings})
		if code != exitOK {
			t.Fatal(output)
		}
		wantContains(t, "the output", output, "min-in-sync-replicas")
		after := raftState(ck)
		if got, want := after.EffectiveSettings(), before.EffectiveSettings(); got != want {
			t.Errorf("the settings are %+v, want %+v", got, want)
		}
		if epoch := after.Partitions[0].Epoch; epoch <= before.Partitions[0].Epoch {
			t.Errorf("the epoch is %d, which the source may have issued", epoch)
		}
	})
	t.Run("custom data that does not fit", func(t *testing.T) {
		if err := ck.CustomData().Set(t.Context(), "existing", nil); err != nil {
			t.Fatal(err)
		}
		data := make(map[string][]byte)
		for i := range topology.MaxDataKeys {
			data[fmt.Sprint(i)] = nil
		}
		code, output := restoreHeader(t, addr, backup.Header{Data: data})
		if _, written := ck.CustomData().Get("0"); code != exitFailed || written {
			t.Errorf("exit %d, %s; a key was written: %t; want a refusal without a write", code, output, written)
		}
	})
}

func TestRestore_SelectsAndProtectsTables(t *testing.T) {
	t.Parallel()
	n := startTableNode(t)
	run := func(wantCode int, want string, args ...string) string {
		t.Helper()
		code, stdout, stderr := runCLI(n.ctx, args...)
		if code != wantCode || !strings.Contains(stdout+stderr, want) {
			t.Fatalf("%q: got exit %d and %q, want exit %d and %q", args, code, stdout+stderr, wantCode, want)
		}
		return stdout
	}
	file := filepath.Join(t.TempDir(), "backup")
	restore := func(wantCode int, want, flags string) {
		t.Helper()
		run(wantCode, want, append([]string{"restore", file, "--addr", n.addr}, strings.Fields(flags)...)...)
	}
	store := func(text string) {
		n.must(errors.Join(n.notes.Set(n.ctx, "k", text), n.files.Set(n.ctx, "k", []byte(text)),
			n.kit.CustomData().Set(n.ctx, "k", []byte(text))))
	}
	wantStored := func(want string) {
		t.Helper()
		note, _ := n.notes.Get(n.ctx, "k")
		content, _ := n.files.Get(n.ctx, "k")
		data, _ := n.kit.CustomData().Get("k")
		if got := fmt.Sprintf("%s %s %s", note, content, data); got != want {
			t.Fatalf("the note, the file and the custom data are %q, want %q", got, want)
		}
	}
	store("old")
	backup := run(exitOK, "", "backup", "--addr", n.addr)
	n.must(os.WriteFile(file, []byte(backup[:len(backup)/2]), 0o600))
	run(exitFailed, "truncated", "verify-backup", file)
	n.must(os.WriteFile(file, []byte(backup), 0o600))
	run(exitOK, "files          raw    1 ", "verify-backup", file)
	run(exitOK, `"created": "2`, "verify-backup", file, "--json")
	store("new")

	firstEpoch := raftState(n.kit).Offsets.Epoch
	restore(exitFailed, `"files" already has keys`, "")
	restore(exitFailed, "--overwrite", "--dry-run")
	restore(exitFailed, `no table "missing"`, "--table missing")
	restore(exitFailed, "exactly one", "--as copy")
	restore(exitFailed, "another type", "--table files --as users")
	restore(exitOK, "This replaces the current contents", "--overwrite --dry-run")
	restore(exitOK, "Dry run", "--table files --as copy --dry-run")
	if s := raftState(n.kit); s.Table("copy") != nil || s.Offsets.Epoch != firstEpoch {
		t.Error("a refusal or a dry run has changed the topology")
	}
	restore(exitOK, "copy", "--table files --as copy")
	restore(exitFailed, `"copy" already has keys`, "--table files --as copy")
	wantStored("new new new")
	if raftState(n.kit).Offsets.Epoch != firstEpoch {
		t.Error("a restore under another name has raised the epochs")
	}
	n.must(errors.Join(n.files.Delete(n.ctx, "k"), n.files.Set(n.ctx, "newer than the backup", nil)))
	restore(exitFailed, `"files" already has keys`, "--table files")
	restore(exitOK, "Done", "--table files --overwrite")
	if _, err := n.files.Get(n.ctx, "newer than the backup"); !errors.Is(err, replica.ErrNotFound) {
		t.Errorf("got %v for a key of the replaced table, want ErrNotFound", err)
	}
	if raftState(n.kit).Offsets.Epoch != firstEpoch {
		t.Error("the restore of one table has raised the epochs")
	}
	wantStored("new old new")
	store("new")
	run(exitOK, "", "table", "alter", "files", "--ttl=1h", "--addr", n.addr)
	restore(exitOK, `"files" keeps its options`, "--table files --overwrite")
	wantStored("new old new")

	n.must(errors.Join(n.notes.Delete(n.ctx, "k"), n.files.Delete(n.ctx, "k")))
	restore(exitFailed, `the custom data "k" has another value`, "")
	restore(exitOK, "Done", "--overwrite")
	wantStored("old old old")
}

// startRestoreProxy returns the address of a proxy for a node. It calls before with the body of each request, and
// refuses the request if the result is false.
func startRestoreProxy(t *testing.T, addr string, before func(body string) bool) string {
	return startBalancer(t, addr, func(w http.ResponseWriter, r *http.Request) bool {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		if before(string(body)) {
			return false
		}
		respondWith(http.StatusInternalServerError, "application/json",
			`{"error":{"code":"internal","message":"interrupted"}}`)(w, r)
		return true
	})
}

func TestRestore_ShowsAnInterruptionAndKeepsConcurrentChanges(t *testing.T) {
	t.Parallel()
	n := startTableNode(t)
	tokenFile := filepath.Join(n.dataDir, localauth.TokenFile)
	run := func(addr string, wantCode int, want string, args ...string) string {
		t.Helper()
		code, stdout, stderr := runCLI(n.ctx, append(args, "--addr", addr, "--token-file", tokenFile)...)
		if code != wantCode || !strings.Contains(stdout+stderr, want) {
			t.Fatalf("%q: got exit %d and %q, want exit %d and %q", args, code, stdout+stderr, wantCode, want)
		}
		return stdout
	}
	backUp := func() string {
		file := filepath.Join(t.TempDir(), "backup")
		n.must(os.WriteFile(file, []byte(run(n.addr, exitOK, "", "backup")), 0o600))
		return file
	}
	n.must(errors.Join(n.files.Set(n.ctx, "k", nil), n.kit.CustomData().Set(n.ctx, "k", []byte("old"))))
	file := backUp()
	n.must(errors.Join(n.files.Delete(n.ctx, "k"), n.kit.CustomData().Delete(n.ctx, "k")))

	interrupting := startRestoreProxy(t, n.addr, func(body string) bool { return !strings.Contains(body, `"publish"`) })
	id, otherID := raftState(n.kit).ClusterID, rand.Text()
	run(interrupting, exitFailed, "incomplete", "restore", file, "--table", "files")
	run(interrupting, exitFailed, "--cluster-id "+id, "restore", file, "--table", "files", "--cluster-id", id)
	run(n.addr, exitFailed, "is for cluster "+otherID, "restore", "--discard", "--cluster-id="+otherID)
	run(n.addr, exitOK, "a restore is unfinished", "status")
	run(n.addr, exitOK, "--discard --cluster-id "+id, "status")
	run(n.addr, exitOK, "unfinished", "table", "describe", "files")
	run(n.addr, exitOK, "unfinished", "restore", file, "--table", "files", "--dry-run")
	run(n.addr, exitFailed, "--discard --cluster-id "+id, "restore", file)
	_, verified, _ := runCLI(n.ctx, "verify-backup", backUp())
	wantContains(t, "the output of verify-backup", verified, "unfinished restore")
	run(n.addr, exitOK, "Done", "restore", "--discard", "--cluster-id", id)
	run(n.addr, exitOK, "Cluster "+id+" had no unfinished restore", "restore", "--discard")
	if _, err := n.files.Get(n.ctx, "k"); !errors.Is(err, replica.ErrNotFound) || raftState(n.kit).Restore != nil {
		t.Errorf("Get returns %v after the discard, and the restore is %+v", err, raftState(n.kit).Restore)
	}

	racing := startRestoreProxy(t, n.addr, func(body string) bool {
		return !strings.Contains(body, `"begin"`) || n.kit.CustomData().Set(n.ctx, "k", []byte("new")) == nil
	})
	run(racing, exitFailed, "has another value", "restore", file)
	if got, _ := n.kit.CustomData().Get("k"); string(got) != "new" {
		t.Errorf("the custom data is %q, want the value that was set during the restore", got)
	}
	run(n.addr, exitOK, "Done", "restore", file, "--overwrite")
	_, err := n.files.Get(n.ctx, "k")
	n.must(err)
}

// interruptingWriter calls interrupt before its first write.
type interruptingWriter struct {
	strings.Builder
	interrupt func()
}

func (w *interruptingWriter) Write(p []byte) (int, error) {
	if w.Len() == 0 {
		w.interrupt()
	}
	return w.Builder.Write(p)
}

func TestTableScan_SaysThatAnInterruptedOutputIsIncomplete(t *testing.T) {
	t.Parallel()
	n := startTableNode(t)
	files := make(map[string][]byte)
	for i := range scanPageKeys + 1 {
		files[fmt.Sprint(i)] = nil
	}
	n.must(n.files.SetMany(n.ctx, files))
	ctx, cancel := context.WithCancel(n.ctx)
	defer cancel()
	var stderr strings.Builder
	tokenFile := filepath.Join(n.dataDir, localauth.TokenFile)
	args := []string{"table", "scan", "files", "--addr", n.addr, "--token-file", tokenFile}
	if code := run(ctx, args, &interruptingWriter{interrupt: cancel}, &stderr); code != exitFailed {
		t.Errorf("got exit %d, want %d", code, exitFailed)
	}
	wantContains(t, "the error", stderr.String(), "interrupted, so any output is incomplete")
}

func TestBackup_ContinuesOnAnotherNode(t *testing.T) {
	t.Parallel()
	declare := func(ck *clusterkit.ClusterKit) { replica.New[int](ck, "numbers", replica.Options{}) }
	config := &clusterkit.Config{PartitionCount: 1, ReplicationFactor: 1}
	first := startNode(t, clusterkit.Options{NodeID: "node-1", Config: config}, declare)
	second := startNode(t, clusterkit.Options{NodeID: "node-2", JoinAddr: first.Snapshot().Node("node-1").IP}, declare)
	stdout := interruptingWriter{interrupt: func() { _ = second.Stop() }}
	var stderr strings.Builder
	args := []string{"backup", "--addr", second.Snapshot().Node("node-2").IP}
	if code := run(t.Context(), args, &stdout, &stderr); code != exitOK {
		t.Fatalf("exit %d, %s", code, &stderr)
	}
	wantContains(t, "the backup", stdout.String(), `"numbers"`)
}

// A recovery puts the tokens ahead of the clock. Without tables, no chunk of the backup shows that.
func TestRestore_ExceedsTheTokensOfABackupWithoutTables(t *testing.T) {
	t.Parallel()
	start := func() (*clusterkit.ClusterKit, string) {
		config := &clusterkit.Config{PartitionCount: 2, ReplicationFactor: 1}
		ck := startNode(t, clusterkit.Options{NodeID: "node-1", Config: config}, func(*clusterkit.ClusterKit) {})
		if err := ck.WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		return ck, ck.Snapshot().Node("node-1").IP
	}
	_, source := start()
	const ahead = 1 << 62 // the year 2116
	if code, output := restoreHeader(t, source, backup.Header{Revision: ahead}); code != exitOK {
		t.Fatal(output)
	}
	_, file, _ := runCLI(t.Context(), "backup", "--addr", source)
	header, _, err := backup.Read(strings.NewReader(file), func(backup.Chunk) error { return nil })
	if err != nil {
		t.Fatal(err)
	}

	ck, target := start()
	if code, output := restoreHeader(t, target, header); code != exitOK {
		t.Fatal(output)
	}

	if p, err := ck.GetPartition("key"); err != nil || p.Epoch <= ahead/1000 {
		t.Errorf("got %+v, %v, want an epoch above that of the source", p, err)
	}
}
