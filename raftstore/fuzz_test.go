package raftstore

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
)

// FuzzApply checks that the state machine either applies an entry or snapshot completely, or fails the node.
func FuzzApply(f *testing.F) {
	entry, err := fsm.EncodeEntry(fsm.Entry{ID: "e", Commands: []fsm.Command{bootstrapCommand}})
	if err != nil {
		f.Fatal(err)
	}
	after, _ := fsm.Apply(&topology.Topology{}, 1, fsm.Entry{Commands: []fsm.Command{bootstrapCommand}})
	snap, err := fsm.EncodeSnapshot(after)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(entry)
	f.Add(snap)
	f.Add([]byte{})
	f.Add([]byte{9})
	f.Fuzz(func(t *testing.T, b []byte) {
		g := disk.NewHealth(func(error) {})
		g.SetRunning(true)
		m := newStateMachine(g, logFile, refuseFutureVersion)
		_, isError := m.Apply(&raft.Log{Index: 1, Data: b}).(error)
		if isError != (g.Err() != nil) || (isError && m.topology.Load().Version != 0) {
			t.Errorf("%q: Apply returned an error = %v, node failure = %v, version = %d",
				b, isError, g.Err(), m.topology.Load().Version)
		}
		g = disk.NewHealth(func(error) {})
		g.SetRunning(true)
		m = newStateMachine(g, logFile, refuseFutureVersion)
		err := m.Restore(io.NopCloser(bytes.NewReader(b)))
		if (err != nil) != (g.Err() != nil) {
			t.Errorf("%q: Restore returned %v, node failure = %v", b, err, g.Err())
		}
		if err := fsm.Check(m.topology.Load()); err != nil {
			t.Errorf("%q: restored an invalid topology: %v", b, err)
		}
	})
}

// bootstrapWithSnapshot bootstraps a single-node cluster in dir, takes a snapshot, and stops the node.
func bootstrapWithSnapshot(f *testing.F, dir string) {
	f.Helper()
	id, err := beginRun(dir, "node-1")
	if err != nil {
		f.Fatal(err)
	}
	s, err := Open(Config{Identity: id, Streams: newMemNet().listen("node-1:9001"), Address: "node-1:9001"})
	if err != nil {
		f.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	runErr := make(chan error, 1)
	go func() { runErr <- s.Run(ctx) }()
	err = s.Bootstrap(ctx, bootstrapCommand)
	if err == nil {
		err = s.raft.Snapshot().Error()
	}
	cancel()
	<-runErr
	if err := errors.Join(err, s.Close(), id.Close()); err != nil {
		f.Fatal(err)
	}
}

// FuzzDataDir corrupts part of a snapshot or the identity file. OpenStopped must return either the original
// state or an error that names the DataDir.
func FuzzDataDir(f *testing.F) {
	dir := fuzz.Dir(f)
	bootstrapWithSnapshot(f, dir)
	var snapshot string
	if found, err := os.ReadDir(filepath.Join(dir, snapshotDir)); err == nil && len(found) == 1 {
		snapshot = filepath.Join(dir, snapshotDir, found[0].Name())
	}
	files := []string{
		filepath.Join(snapshot, "state.bin"), filepath.Join(snapshot, "meta.json"), filepath.Join(dir, identityFile),
	}
	original := make([][]byte, len(files))
	for i, path := range files {
		b, err := os.ReadFile(path)
		if err != nil {
			f.Fatal(err)
		}
		original[i] = b
	}
	intact, err := recovery.OpenStopped(dir, "node-1")
	if err != nil {
		f.Fatal(err)
	}
	want, err := fsm.EncodeSnapshot(intact.State().Topology)
	if err := errors.Join(err, intact.Close()); err != nil {
		f.Fatal(err)
	}
	for i := range files {
		f.Add(byte(i), uint32(5), []byte{'7'}, false)
		f.Add(byte(i), uint32(30), []byte{}, true)
	}
	f.Fuzz(func(t *testing.T, fileIndex byte, offset uint32, junk []byte, truncate bool) {
		i := int(fileIndex) % len(files)
		b := bytes.Clone(original[i])
		offset %= uint32(len(b))
		copy(b[offset:], junk)
		if truncate {
			b = b[:offset]
		}
		replaceFile(t, files[i], b)
		defer replaceFile(t, files[i], original[i])
		fuzz.CheckAllocations(t, 64<<10+len(b), 64, func() {
			if s, err := recovery.OpenStopped(dir, ""); err == nil {
				_ = s.Close()
			}
		})
		s, err := recovery.OpenStopped(dir, "")
		if err != nil {
			if !strings.Contains(err.Error(), dir) {
				t.Errorf("the error does not name the DataDir: %v", err)
			}
			return
		}
		defer func() {
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		}()
		got, err := fsm.EncodeSnapshot(s.State().Topology)
		if i == 0 && (err != nil || !bytes.Equal(got, want)) {
			t.Errorf("after overwriting %d bytes at offset %d of %s: got\n%s\nwant\n%s\n%v",
				len(junk), offset, files[i], got, want, err)
		}
	})
}

// replaceFile overwrites a file.
func replaceFile(t testing.TB, path string, b []byte) {
	t.Helper()
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}
