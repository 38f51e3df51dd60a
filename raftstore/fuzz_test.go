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

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
	"github.com/skshohagmiah/clusterkit/topology"
)

// FuzzChecksum checks that stripChecksum accepts exactly the entries that appendChecksum produces.
func FuzzChecksum(f *testing.F) {
	good := appendChecksum(&raft.Log{
		Index: 3, Term: 2, Type: raft.LogCommand, Data: []byte("data"), Extensions: []byte("x"),
	})
	f.Add(uint64(3), uint64(2), byte(0), good.Data, good.Extensions)
	f.Add(uint64(4), uint64(2), byte(0), good.Data, good.Extensions)
	f.Add(uint64(3), uint64(2), byte(0), []byte("dat"), append([]byte("a"), good.Extensions...))
	f.Add(uint64(0), uint64(0), byte(0), []byte{}, []byte{trailerVersion, 0, 0, 0, 0})
	f.Add(uint64(0), uint64(0), byte(0), []byte{}, []byte{})
	f.Fuzz(func(t *testing.T, index, term uint64, kind byte, data, extensions []byte) {
		l := &raft.Log{Index: index, Term: term, Type: raft.LogType(kind), Data: data, Extensions: extensions}
		fuzz.CheckAllocations(t, len(data)+len(extensions), 4, func() { c := *l; _ = stripChecksum(index, &c) })
		if err := stripChecksum(index, l); err == nil {
			if again := appendChecksum(l); !bytes.Equal(again.Extensions, extensions) {
				t.Errorf("accepted trailer %x, want %x", extensions, again.Extensions)
			}
		}
		// Every entry round-trips at its own index, and at no other.
		l = appendChecksum(&raft.Log{
			Index: index, Term: term, Type: raft.LogType(kind), Data: data, Extensions: extensions,
		})
		other := *l
		if err := stripChecksum(index+1, &other); err == nil {
			t.Error("accepted under another index")
		}
		if err := stripChecksum(index, l); err != nil || !bytes.Equal(l.Extensions, extensions) {
			t.Errorf("the round trip returned extensions %x, %v", l.Extensions, err)
		}
	})
}

// FuzzPreamble checks that readPreamble accepts only a preamble for this node and cluster.
func FuzzPreamble(f *testing.F) {
	preambleBytes := func(uuid, clusterID string) []byte {
		b, err := encodePreamble(uuid, clusterID)
		if err != nil {
			f.Fatal(err)
		}
		return b
	}
	f.Add(preambleBytes("u-1", "c-1"))
	f.Add(preambleBytes("u-1", ""))
	f.Add(preambleBytes("u-2", "c-1"))
	f.Add(preambleBytes("u-1", "c-2"))
	f.Add([]byte{2})
	f.Add([]byte{preambleVersion, 255})
	f.Fuzz(func(t *testing.T, b []byte) {
		err := readPreamble(bytes.NewReader(b), "u-1", "c-1")
		fuzz.CheckAllocations(t, len(b), 16, func() { _ = readPreamble(bytes.NewReader(b), "u-1", "c-1") })
		wantAccepted := bytes.HasPrefix(b, preambleBytes("u-1", "c-1")) || bytes.HasPrefix(b, preambleBytes("u-1", ""))
		if (err == nil) != wantAccepted {
			t.Errorf("readPreamble(%q) = %v, want accepted = %v", b, err, wantAccepted)
		}
	})
}

// FuzzIdentity checks that LoadIdentity either returns a valid identity whose incarnation increments, or
// returns an error that names the DataDir and leaves the file unchanged.
func FuzzIdentity(f *testing.F) {
	f.Add([]byte(`{"format":2,"uuid":"u","node_id":"node-1","cluster_id":"c","incarnation":7,"has_log":false}`))
	f.Add([]byte(`{"format":2,"uuid":"u","node_id":"node-1","incarnation":7,"has_log":true}`))
	f.Add([]byte(`{"format":3,"uuid":"u","node_id":"node-1"}`))
	f.Add([]byte(`{"format":2,"uuid":"u","node_id":"node-2"}`))
	f.Add([]byte(`{"format":2,"uuid":"u\u0000/","node_id":"node-1"}`))
	f.Add([]byte(`{"format":2,"uuid":"u","node_id":"node-1","incarnation":18446744073709551615}`))
	f.Add([]byte(`{}`))
	f.Add([]byte(``))
	f.Add([]byte(`{"format":2}{"format":2}`))
	dir := fuzz.Dir(f)
	path := filepath.Join(dir, identityFile)
	f.Fuzz(func(t *testing.T, b []byte) {
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		id, err := LoadIdentity(dir, "node-1")
		if err != nil {
			if !strings.Contains(err.Error(), dir) {
				t.Errorf("%q: the error does not name the file: %v", b, err)
			}
			if after, rerr := os.ReadFile(path); rerr != nil || !bytes.Equal(after, b) {
				t.Errorf("%q was rejected, but changed to %q, %v", b, after, rerr)
			}
			return
		}
		node := topology.Node{ID: id.NodeID(), UUID: id.UUID(), Incarnation: id.Incarnation()}
		if err := node.Validate(); err != nil || id.NodeID() != "node-1" {
			t.Errorf("%q was accepted, but is not a valid identity for node-1: %v", b, err)
		}
		if err := id.Close(); err != nil {
			t.Fatal(err)
		}
		again, err := LoadIdentity(dir, "node-1")
		if err != nil {
			t.Fatalf("%q was accepted once, but rejected on the next load: %v", b, err)
		}
		if again.UUID() != id.UUID() || again.ClusterID() != id.ClusterID() ||
			again.Incarnation() != id.Incarnation()+1 {
			t.Errorf("%q: loaded %+v, then %+v; want only the incarnation to increase",
				b, id.record.Load(), again.record.Load())
		}
		if err := again.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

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
		g := newGuard(func(error) {})
		g.running.Store(true)
		m := newStateMachine(&disk{guard: g, path: "raft.db"}, checkNotNewer)
		_, isError := m.Apply(&raft.Log{Index: 1, Data: b}).(error)
		if isError != (g.failure() != nil) || (isError && m.topology.Load().Version != 0) {
			t.Errorf("%q: Apply returned an error = %v, node failure = %v, version = %d",
				b, isError, g.failure(), m.topology.Load().Version)
		}
		g = newGuard(func(error) {})
		g.running.Store(true)
		m = newStateMachine(&disk{guard: g, path: "raft.db"}, checkNotNewer)
		err := m.Restore(io.NopCloser(bytes.NewReader(b)))
		if (err != nil) != (g.failure() != nil) {
			t.Errorf("%q: Restore returned %v, node failure = %v", b, err, g.failure())
		}
		if err := fsm.Check(m.topology.Load()); err != nil {
			t.Errorf("%q: restored an invalid topology: %v", b, err)
		}
	})
}

// bootstrapWithSnapshot bootstraps a single-node cluster in dir, takes a snapshot, and stops the node.
func bootstrapWithSnapshot(f *testing.F, dir string) {
	f.Helper()
	id, err := LoadIdentity(dir, "node-1")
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
	intact, err := OpenStopped(dir, "node-1", nil)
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
			if s, err := OpenStopped(dir, "", nil); err == nil {
				_ = s.Close()
			}
		})
		s, err := OpenStopped(dir, "", nil)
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
