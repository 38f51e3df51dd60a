package engine

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/nodetest"
	"github.com/skshohagmiah/clusterkit/examples/internal/ops"
	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/replicatest"
	"github.com/skshohagmiah/clusterkit/ring"
)

// TestMachine: the database does what replicas need of it.
func TestMachine(t *testing.T) {
	t.Parallel()
	e, err := Open(t.TempDir(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = e.Close() }()
	set := func(key, value string) []byte { return ops.AppendSet(nil, key, value) }
	run, tooMany := append(set("d", "1"), ops.AppendDelete(set("e", "1"), "d")...),
		bytes.Repeat(set("f", "1"), ops.Most+1)
	replicatest.Machine(t, e.Machine,
		[][]byte{
			set("a", "1"), set("b", "1"), []byte("no operation"), ops.AppendDelete(nil, "a"), run, tooMany,
			set("c", ""), set("b", strings.Repeat("2", strangers.Large+1)),
		},
		[][]byte{
			ops.Query("a"), ops.Query("b"), ops.BriefQuery("b"), ops.Query("c"), ops.Query("d"), ops.Query("e"),
			ops.Query("f"), nil,
		})
}

// TestSplit: each partition becomes two while somebody writes, and each key is in one of them.
func TestSplit(t *testing.T) {
	t.Parallel()
	e, err := Open(t.TempDir(), slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	var log *replica.Log
	ck := nodetest.Start(t, clusterkit.Options{}, func(ck *clusterkit.ClusterKit) {
		log = e.Log(ck, replica.LogOptions{})
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	set := func(i int) {
		key := strconv.Itoa(i)
		if _, err := log.Do(ctx, key, ops.AppendSet(nil, key, "v"+key)); err != nil {
			t.Error(err)
		}
	}
	const before = 500
	for i := range before {
		set(i)
	}
	parts, split := len(ck.Snapshot().Partitions), make(chan error, 1)
	go func() { split <- ck.Admin().SplitPartitions(ctx, 2*parts) }()
	n := before
	for done := false; !done; n++ {
		set(n)
		select {
		case err := <-split:
			if done = true; err != nil {
				t.Fatal(err)
			}
		default:
		}
	}
	for i := range n {
		key := strconv.Itoa(i)
		if v, ok, err := Value(log.Read(ctx, key, ops.Query(key))); string(v) != "v"+key || !ok || err != nil {
			t.Fatalf("%s is %q, %v, %v", key, v, ok, err)
		}
	}
	if s, err := e.Stats(ck); err != nil || s.Keys != n || len(s.Partitions) != 2*parts {
		t.Errorf("%d keys in %d partitions, %v, want %d in %d", s.Keys, len(s.Partitions), err, n, 2*parts)
	}
}

// cutShort is a machine whose process ends when it has been cloned.
type cutShort struct{ *machine }

func (c cutShort) Clone(into replica.Machine) error {
	return errors.Join(c.machine.Clone(into.(cutShort).machine), errors.New("killed"))
}

// TestKilledInSplit: the database has the new half, and the node's log has not heard of it yet.
func TestKilledInSplit(t *testing.T) {
	dir, dataDir, logger := t.TempDir(), t.TempDir(), slog.New(slog.DiscardHandler)
	bubble.Test(t, func(t *testing.T) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		network, clock := simnet.New(1), since(time.Now())
		life := func(killed bool, do func(*clusterkit.ClusterKit, *replica.Log)) {
			e, err := Open(dir, logger)
			must(err)
			defer func() { _ = e.Close() }()
			e.hash = func() (ring.Hash, error) { return ring.XXHash64, nil }
			ck, err := clusterkit.NewClusterKit(clusterkit.Options{
				NodeID: "node-1", HTTPAddr: "10.0.0.1:1", RaftAddr: "10.0.0.1:2", GossipAddr: "10.0.0.1:3",
				Config:  &clusterkit.Config{ClusterName: "test", PartitionCount: 1, ReplicationFactor: 1},
				DataDir: dataDir, Network: network.Host("10.0.0.1"), Clock: clock, Insecure: true,
				Profile: clusterkit.ProfileLocal, Logger: logger,
			})
			must(err)
			log := replica.NewLog(ck, "kv", func(partition int) (replica.Machine, error) {
				m, err := e.Machine(partition)
				if killed && err == nil {
					m = cutShort{m.(*machine)}
				}
				return m, err
			}, replica.LogOptions{Splits: true})
			must(ck.Start())
			defer func() { _ = ck.Stop() }()
			do(ck, log)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		keys := strings.Split("abcdefgh", "")
		life(true, func(ck *clusterkit.ClusterKit, log *replica.Log) {
			for _, key := range keys {
				_, err := log.Do(ctx, key, ops.AppendSet(nil, key, "v"))
				must(err)
			}
			_ = ck.Admin().SplitPartitions(ctx, 2) // the node ends
		})
		life(false, func(_ *clusterkit.ClusterKit, log *replica.Log) {
			for _, key := range keys {
				if _, ok, err := Value(log.Read(ctx, key, ops.Query(key))); !ok {
					t.Errorf("%s is lost: %v", key, err)
				}
			}
		})
		time.Sleep(time.Minute) // timers of libraries have a last word
	})
}

// since is a clock in virtual time.
type since time.Time

func (s since) Now() time.Duration { return time.Since(time.Time(s)) }

// TestHomes: two halves of a partition share a home, also after a restart, until one of them leaves
// it; and nothing is left of what has gone.
func TestHomes(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	open := func() *Engine {
		e, err := Open(dir, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		e.hash = func() (ring.Hash, error) { return ring.XXHash64, nil }
		return e
	}
	e := open()
	of := func(partition int) *machine {
		m, err := e.Machine(partition)
		if err != nil {
			t.Fatal(err)
		}
		return m.(*machine)
	}
	sizes := func(step string, want ...int) {
		t.Helper()
		var got []int
		for p := range len(want) - 1 {
			n := 0
			if err := of(p).each(e.db, nil, func(_, _ []byte) error { n++; return nil }); err != nil {
				t.Fatal(err)
			}
			got = append(got, n)
		}
		n := 0
		if err := each(e.db, pebble.KeyRange{End: prefixed(records)},
			func(_, _ []byte) error { n++; return nil }); err != nil {
			t.Fatal(err)
		}
		if got = append(got, n); !slices.Equal(got, want) {
			t.Errorf("%s: keys of partitions, and all: %v, want %v", step, got, want)
		}
	}
	note := func(yield func(string, []byte) bool) { yield("at", []byte{1}) }
	b := replica.NewBatch(note)
	for i := range 100 {
		b.Commands = append(b.Commands, replica.Command{Body: ops.AppendSet(nil, strconv.Itoa(i), "v")})
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(of(0).Apply(b))
	sizes("written", 100, 101)
	must(of(0).Clone(of(1)))
	sizes("split", 54, 46, 102)
	must(of(1).Clone(of(3)))
	must(of(0).Clone(of(2)))
	must(of(0).Apply(b)) // again, as after a crash
	sizes("split again", 27, 21, 27, 25, 104)
	must(e.Close())
	e = open()
	sizes("another process", 27, 21, 27, 25, 104)
	must(of(3).Drop())
	sizes("one has left", 27, 21, 27, 78)
	one, copied := of(1), new(bytes.Buffer)
	must(one.Snapshot()(copied))
	snapshot := copied.Bytes()
	must(one.Restore(bytes.NewReader(snapshot), func(swap func() error) error { return swap() }))
	sizes("one is copied", 27, 21, 27, 78)
	refused := errors.New("refused")
	if err := one.Restore(bytes.NewReader(snapshot),
		func(func() error) error { return refused }); !errors.Is(err, refused) {
		t.Error(err)
	}
	sizes("a copy is refused", 27, 21, 27, 78)
	if err := one.Restore(bytes.NewReader(snapshot),
		func(swap func() error) error { return errors.Join(swap(), refused) }); !errors.Is(err, refused) {
		t.Error(err)
	}
	sizes("a copy is taken, and what follows fails", 27, 21, 27, 78)
	if one.home == of(0).home {
		t.Error("what comes in has no home of its own")
	}
	must(e.db.Set(prefixed(1000, data, 'k'), nil, pebble.Sync)) // a copy that was cut short
	must(e.Close())
	e = open()
	sizes("another process", 27, 21, 27, 78)
	must(e.db.Delete(formatKey, pebble.Sync))
	must(e.db.DeleteRange(recordOf(0), recordOf(9), pebble.Sync))
	must(e.Close())
	if _, err := Open(dir, slog.New(slog.DiscardHandler)); err == nil ||
		!strings.Contains(err.Error(), "start it with a new DATA_DIR") {
		t.Errorf("data in the form of an earlier version: %v", err)
	}
}
