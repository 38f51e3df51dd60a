package raftstore

import (
	"bytes"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/topology"
)

// put commits a value of custom data.
func (c *cluster) put(m *member, key string, value []byte) {
	c.t.Helper()
	if _, err := m.store.Commit(c.t.Context(),
		topology.Entry{Commands: []topology.Command{topology.PutData{Key: key, Value: value}}}); err != nil {
		c.t.Fatal(err)
	}
}

// length returns how many entries the log of a member holds.
func (m *member) length(t *testing.T) uint64 {
	t.Helper()
	first, err := m.store.disk.FirstIndex()
	if err != nil {
		t.Fatal(err)
	}
	last, err := m.store.disk.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	return last - first + 1
}

// TestHeavyLogsAreCompacted: by their bytes, long before raft would by the number
// of entries; and who was away meanwhile catches up.
func TestHeavyLogsAreCompacted(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const limit, value = 256 << 10, 4 << 10
		c := newCluster(t, 3, tuning{logBytes: limit})
		l := c.leader()
		down := c.follower(l)
		down.end()
		for i := range 600 {
			c.put(l, fmt.Sprintf("key-%d", i%8), bytes.Repeat([]byte{byte(i)}, value))
		}
		synctest.Wait() // a snapshot may be under way
		// There were 600 entries. leastTrailing were left behind, and what makes up the
		// limit has come since: fewer.
		if n := l.length(t); n > 3*leastTrailing {
			t.Errorf("%d entries are left", n)
		}
		down.start()
		c.until("agreement", c.agree)
		if d := down.store.Topology().Datum("key-7"); d == nil ||
			!bytes.Equal(d.Value, l.store.Topology().Datum("key-7").Value) {
			t.Errorf("the one that was away has %v", d)
		}
		before := l.store.fsm.weight.bytes.Load()
		l.end()
		l.start()
		if w := &l.store.fsm.weight; w.snapshot.Load() < 8*value || w.bytes.Load() > before+value {
			t.Errorf("after a restart the snapshot weighs %d, and %d bytes since", w.snapshot.Load(), w.bytes.Load())
		}
	})
}

// TestLightLogsAreNot: small entries are left to raft.
func TestLightLogsAreNot(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 1, tuning{})
		for i := range 50 {
			c.put(c.leader(), "key", []byte{byte(i)})
		}
		synctest.Wait() // a snapshot may be under way
		if got := c.leader().store.Consensus().SnapshotIndex; got != 0 {
			t.Errorf("a snapshot at %d", got)
		}
	})
}

func TestWeight(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		sizes    []int
		snapshot int
		heavy    bool
	}{
		{sizes: nil},
		{sizes: []int{50, 50}},
		{sizes: []int{50, 51}, heavy: true},
		{sizes: []int{101}, snapshot: 200},
		{sizes: []int{100, 101}, snapshot: 200, heavy: true},
	} {
		w := weight{limit: 100, heavy: make(chan struct{}, 1)}
		w.saved(tc.snapshot)
		for _, n := range tc.sizes {
			w.add(n)
		}
		if heavy := len(w.heavy) == 1; heavy != tc.heavy {
			t.Errorf("%+v: heavy %v", tc, heavy)
		}
	}
}

// TestConfigurationsWeigh: each lists all servers, and a node that joins would be sent every one.
func TestConfigurationsWeigh(t *testing.T) {
	t.Parallel()
	f := &fsm{weight: weight{limit: 10, heavy: make(chan struct{}, 1)}}
	f.StoreConfiguration(1, raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "10.0.0.1:9001"}}})
	if len(f.weight.heavy) == 0 {
		t.Error("no snapshot is due")
	}
}
