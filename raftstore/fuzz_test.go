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

	"github.com/skshohagmiah/clusterkit/internal/fuzz"
	"github.com/skshohagmiah/clusterkit/topology"
)

// FuzzUnseal: an entry of the log is the one that was sealed, or refused.
func FuzzUnseal(f *testing.F) {
	good := seal(&raft.Log{Index: 3, Term: 2, Type: raft.LogCommand, Data: []byte("data"), Extensions: []byte("x")})
	f.Add(uint64(3), uint64(2), byte(0), good.Data, good.Extensions)
	f.Add(uint64(4), uint64(2), byte(0), good.Data, good.Extensions)
	f.Add(uint64(3), uint64(2), byte(0), []byte("dat"), append([]byte("a"), good.Extensions...))
	f.Add(uint64(0), uint64(0), byte(0), []byte{}, []byte{sealVersion, 0, 0, 0, 0})
	f.Add(uint64(0), uint64(0), byte(0), []byte{}, []byte{})
	f.Fuzz(func(t *testing.T, index, term uint64, kind byte, data, extensions []byte) {
		l := &raft.Log{Index: index, Term: term, Type: raft.LogType(kind), Data: data, Extensions: extensions}
		fuzz.Memory(t, len(data)+len(extensions), 4, func() { c := *l; _ = unseal(index, &c) })
		if err := unseal(index, l); err == nil {
			if again := seal(l); !bytes.Equal(again.Extensions, extensions) {
				t.Errorf("%x was accepted, and is sealed as %x", extensions, again.Extensions)
			}
		}
		// Whatever is sealed is found again, and under no other index.
		l = seal(&raft.Log{Index: index, Term: term, Type: raft.LogType(kind), Data: data, Extensions: extensions})
		other := *l
		if err := unseal(index+1, &other); err == nil {
			t.Error("accepted under another index")
		}
		if err := unseal(index, l); err != nil || !bytes.Equal(l.Extensions, extensions) {
			t.Errorf("came back with %x, %v", l.Extensions, err)
		}
	})
}

// FuzzPreamble: the first bytes of a Raft stream.
func FuzzPreamble(f *testing.F) {
	hello := func(uuid, clusterID string) []byte {
		b, err := preamble(uuid, clusterID)
		if err != nil {
			f.Fatal(err)
		}
		return b
	}
	f.Add(hello("u-1", "c-1"))
	f.Add(hello("u-1", ""))
	f.Add(hello("u-2", "c-1"))
	f.Add(hello("u-1", "c-2"))
	f.Add([]byte{2})
	f.Add([]byte{preambleVersion, 255})
	f.Fuzz(func(t *testing.T, b []byte) {
		err := readPreamble(bytes.NewReader(b), "u-1", "c-1")
		fuzz.Memory(t, len(b), 16, func() { _ = readPreamble(bytes.NewReader(b), "u-1", "c-1") })
		ours := bytes.HasPrefix(b, hello("u-1", "c-1")) || bytes.HasPrefix(b, hello("u-1", ""))
		if (err == nil) != ours {
			t.Errorf("%q: %v", b, err)
		}
	})
}

// FuzzIdentity: whatever the identity file holds, it is this node's, complete,
// and counts on, or it is refused by an error that names it, and left alone.
func FuzzIdentity(f *testing.F) {
	f.Add([]byte(`{"format":1,"uuid":"u","node_id":"node-1","cluster_id":"c","incarnation":7,"has_log":false}`))
	f.Add([]byte(`{"format":1,"uuid":"u","node_id":"node-1","incarnation":7,"has_log":true}`))
	f.Add([]byte(`{"format":2,"uuid":"u","node_id":"node-1"}`))
	f.Add([]byte(`{"format":1,"uuid":"u","node_id":"node-2"}`))
	f.Add([]byte(`{"format":1,"uuid":"u\u0000/","node_id":"node-1"}`))
	f.Add([]byte(`{"format":1,"uuid":"u","node_id":"node-1","incarnation":18446744073709551615}`))
	f.Add([]byte(`{}`))
	f.Add([]byte(``))
	f.Add([]byte(`{"format":1}{"format":1}`))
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
				t.Errorf("%q was refused, and changed to %q, %v", b, after, rerr)
			}
			return
		}
		if err := (topology.Node{ID: id.NodeID(), UUID: id.UUID(), Incarnation: id.Incarnation()}).Validate(); err !=
			nil || id.NodeID() != "node-1" {
			t.Errorf("%q was accepted, and can never be a member: %v", b, err)
		}
		if err := id.Close(); err != nil {
			t.Fatal(err)
		}
		again, err := LoadIdentity(dir, "node-1")
		if err != nil {
			t.Fatalf("%q was accepted, and not a second time: %v", b, err)
		}
		if again.UUID() != id.UUID() || again.ClusterID() != id.ClusterID() ||
			again.Incarnation() != id.Incarnation()+1 {
			t.Errorf("%q: %+v, then %+v", b, id.form.Load(), again.form.Load())
		}
		if err := again.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// FuzzApply: whatever an entry of the Raft log or a snapshot holds, it is
// applied, or it stops this node with an error; nothing in between.
func FuzzApply(f *testing.F) {
	entry, err := topology.EncodeEntry(topology.Entry{ID: "e", Commands: []topology.Command{testFound}})
	if err != nil {
		f.Fatal(err)
	}
	after, _ := (&topology.Topology{}).Apply(1, topology.Entry{Commands: []topology.Command{testFound}})
	snap, err := topology.EncodeSnapshot(after)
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
		m := newFSM(&disk{g: g, path: "raft.db"})
		_, isError := m.Apply(&raft.Log{Index: 1, Data: b}).(error)
		if isError != (g.failure() != nil) || isError && m.topology.Load().Version != 0 {
			t.Errorf("%q: an error %v, the node stopped by %v, at version %d",
				b, isError, g.failure(), m.topology.Load().Version)
		}
		g = newGuard(func(error) {})
		g.running.Store(true)
		m = newFSM(&disk{g: g, path: "raft.db"})
		err := m.Restore(io.NopCloser(bytes.NewReader(b)))
		if (err != nil) != (g.failure() != nil) {
			t.Errorf("%q: restored with %v, stopped by %v", b, err, g.failure())
		}
		if err := m.topology.Load().Check(); err != nil {
			t.Errorf("%q: restored what Check refuses: %v", b, err)
		}
	})
}

// foundedIn makes a DataDir with a little history and a snapshot.
func foundedIn(f *testing.F, dir string) {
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
	ran := make(chan error, 1)
	go func() { ran <- s.Run(ctx) }()
	err = s.Bootstrap(ctx, testFound)
	if err == nil {
		err = s.raft.Snapshot().Error()
	}
	cancel()
	<-ran
	if err := errors.Join(err, s.Close(), id.Close()); err != nil {
		f.Fatal(err)
	}
}

// FuzzDataDir writes junk over a part of a file that this package reads by itself:
// opening the DataDir ends in an error that names it, or in what was there.
func FuzzDataDir(f *testing.F) {
	dir := fuzz.Dir(f)
	foundedIn(f, dir)
	var snapshot string
	if found, err := os.ReadDir(filepath.Join(dir, snapshotDir)); err == nil && len(found) == 1 {
		snapshot = filepath.Join(dir, snapshotDir, found[0].Name())
	}
	files := []string{
		filepath.Join(snapshot, "state.bin"), filepath.Join(snapshot, "meta.json"), filepath.Join(dir, identityFile),
	}
	whole := make([][]byte, len(files))
	for i, path := range files {
		b, err := os.ReadFile(path)
		if err != nil {
			f.Fatal(err)
		}
		whole[i] = b
	}
	good, err := OpenStopped(dir, "node-1", nil)
	if err != nil {
		f.Fatal(err)
	}
	want, err := topology.EncodeSnapshot(good.Held().Topology)
	if err := errors.Join(err, good.Close()); err != nil {
		f.Fatal(err)
	}
	for i := range files {
		f.Add(byte(i), uint32(5), []byte{'7'}, false)
		f.Add(byte(i), uint32(30), []byte{}, true)
	}
	f.Fuzz(func(t *testing.T, which byte, at uint32, junk []byte, cut bool) {
		i := int(which) % len(files)
		b := bytes.Clone(whole[i])
		at %= uint32(len(b))
		copy(b[at:], junk)
		if cut {
			b = b[:at]
		}
		replaceFile(t, files[i], b)
		defer replaceFile(t, files[i], whole[i])
		fuzz.Memory(t, 64<<10+len(b), 64, func() {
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
		if got, err := topology.EncodeSnapshot(s.Held().Topology); i == 0 && (err != nil || !bytes.Equal(got, want)) {
			t.Errorf("junk of %d bytes at %d of %s was read as\n%s\nwas\n%s\n%v",
				len(junk), at, files[i], got, want, err)
		}
	})
}

// replaceFile writes what a file holds.
func replaceFile(t testing.TB, path string, b []byte) {
	t.Helper()
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}
