package gossip

import (
	"bytes"
	"log/slog"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// newKeyedNode creates a node with the given gossip keys, without calling Run.
func newKeyedNode(t *testing.T, uuid string, keys ...[]byte) *Gossip {
	t.Helper()
	return newLoggedNode(t, uuid, slog.DiscardHandler, keys...)
}

// key returns a 32-byte gossip key that repeats b.
func key(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

// newLoggedNode is like newKeyedNode, but logs to handler.
func newLoggedNode(t *testing.T, uuid string, handler slog.Handler, keys ...[]byte) *Gossip {
	t.Helper()
	g, err := New(Config{
		ClusterID: t.Name(), Profile: Local, Network: loopback{}, Keys: keys, Logger: slog.New(handler),
		Self: topology.Member{
			NodeID: "node-" + uuid, UUID: uuid, Incarnation: 1,
			RaftAddr: "127.0.0.1:1", HTTPAddr: "127.0.0.1:1", GossipAddr: "127.0.0.1:0",
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Close)
	return g
}

// Only nodes that have a gossip key can join. Nodes with the same keys in a different order can also
// join, which makes key rotation possible.
func TestJoin_RequiresKey(t *testing.T) {
	t.Parallel()
	first, second, foreign := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 16), bytes.Repeat([]byte{3}, 32)
	a := newKeyedNode(t, "a", first, second)
	outsiders := map[string]*Gossip{"no key": newKeyedNode(t, "b"), "another key": newKeyedNode(t, "c", foreign)}
	for name, outsider := range outsiders {
		if _, err := outsider.list.Join([]string{a.Self().GossipAddr}); err == nil {
			t.Errorf("%s: the join succeeded", name)
		}
		if n := len(outsider.Members()); n != 1 {
			t.Errorf("%s: got %d members, want only itself", name, n)
		}
	}
	if n := len(a.Members()); n != 1 {
		t.Errorf("members = %v, want only the node itself", a.Members())
	}
	d := newKeyedNode(t, "d", second, first)
	join(t, d, a) // d has both keys
	(&process{Gossip: a}).await(t, "d", alive(1))
	(&process{Gossip: d}).await(t, "a", alive(1))
}
