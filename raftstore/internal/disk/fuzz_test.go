package disk

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
	"github.com/skshohagmiah/clusterkit/internal/topology"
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

// FuzzIdentity checks that beginRun either returns a valid identity whose incarnation increments, or
// returns an error that names the DataDir and leaves the file unchanged.
func FuzzIdentity(f *testing.F) {
	f.Add([]byte(`{"format":12,"uuid":"u","node_id":"node-1","cluster_id":"c","cluster_name":"n","incarnation":7}`))
	f.Add([]byte(`{"format":12,"uuid":"u","node_id":"node-1","incarnation":7,"has_log":true}`))
	f.Add([]byte(`{"format":12,"uuid":"u","node_id":"node-1"}`))
	f.Add([]byte(`{"format":12,"uuid":"u","node_id":"node-2"}`))
	f.Add([]byte(`{"format":12,"uuid":"u\u0000/","node_id":"node-1"}`))
	f.Add([]byte(`{"format":12,"uuid":"u","node_id":"node-1","incarnation":18446744073709551615}`))
	f.Add([]byte(`{}`))
	f.Add([]byte(``))
	f.Add([]byte(`{"format":12}{"format":12}`))
	dir := fuzz.Dir(f)
	path := filepath.Join(dir, IdentityFile)
	f.Fuzz(func(t *testing.T, b []byte) {
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		id, err := beginRun(dir, "node-1")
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
		again, err := beginRun(dir, "node-1")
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
