package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/ops"
	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/internal/simnet"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/ring"
)

// mishaps are what befalls the machines of a process.
type mishaps struct {
	applying func()
	cloned   func(partition int) error
	opening  func(partition int) error
}

type befallen struct {
	*machine
	mishaps
}

func (b befallen) Apply(batch *replica.Batch) error {
	if b.applying != nil {
		b.applying()
	}
	return b.machine.Apply(batch)
}

func (b befallen) Clone(into replica.Machine) error {
	err := b.machine.Clone(into.(befallen).machine)
	if b.cloned != nil {
		err = errors.Join(err, b.cloned(b.partition))
	}
	return err
}

// site is where nodes run in virtual time, each with a copy of all partitions.
type site struct {
	t          *testing.T
	dir        string
	network    *simnet.Network
	clock      since
	partitions int
}

type process struct {
	*Engine
	ck  *clusterkit.ClusterKit
	log *replica.Log
}

func (p process) stop() { _, _ = p.ck.Stop(), p.Close() }

func onSite(t *testing.T, partitions int, test func(*testing.T, site)) {
	dir := t.TempDir()
	bubble.Test(t, func(t *testing.T) {
		defer time.Sleep(time.Minute) // timers of libraries have a last word
		test(t, site{t, dir, simnet.New(1), since(time.Now()), partitions})
	})
}

func (s site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// start starts a node, which may not get far.
func (s site) start(node int, m mishaps) process {
	ip, logger := fmt.Sprint("10.0.0.", node), slog.New(slog.DiscardHandler)
	e, err := Open(filepath.Join(s.dir, ip, "keys"), logger)
	s.must(err)
	e.hash = func() (ring.Hash, error) { return ring.XXHash64, nil }
	o := clusterkit.Options{
		NodeID: fmt.Sprint("node-", node), HTTPAddr: ip + ":1", RaftAddr: ip + ":2", GossipAddr: ip + ":3",
		Config:  &clusterkit.Config{ClusterName: "test", PartitionCount: s.partitions, ReplicationFactor: 2},
		DataDir: filepath.Join(s.dir, ip, "node"), Network: s.network.Host(ip), Clock: s.clock, Insecure: true,
		Profile: clusterkit.ProfileLocal, Logger: logger,
	}
	if node > 1 {
		o.JoinAddr = "10.0.0.1:1"
	}
	ck, err := clusterkit.NewClusterKit(o)
	s.must(err)
	log := replica.NewLog(ck, "kv", func(partition int) (replica.Machine, error) {
		if m.opening != nil && m.opening(partition) != nil {
			return nil, m.opening(partition)
		}
		one, err := e.Machine(partition)
		if err != nil {
			return nil, err
		}
		return befallen{one.(*machine), m}, nil
	}, replica.LogOptions{Splits: true})
	_ = ck.Start()
	return process{e, ck, log}
}

var letters = strings.Split("abcdefgh", "")

func (s site) fill(p process) {
	for _, key := range letters {
		_, err := p.log.Do(s.t.Context(), key, ops.AppendSet(nil, key, "v"))
		s.must(err)
	}
}

// TestNearInSplit: a partition is two already, and the node has not said so, since it waits for other data.
func TestNearInSplit(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s site) {
		p := s.start(1, mishaps{})
		defer p.stop()
		p.ck.OnSplit(func(context.Context, clusterkit.Split) error { time.Sleep(50 * time.Millisecond); return nil })
		s.fill(p)
		done := make(chan error, 1)
		go func() { done <- p.ck.Admin().SplitPartitions(t.Context(), 2) }()
		for i := 0; len(done) == 0; i++ {
			key := letters[i%len(letters)]
			if _, ok, err := Value(p.log.ReadNear(t.Context(), key, ops.Query(key), time.Minute)); !ok {
				t.Errorf("%s is not found: %v", key, err)
				break
			}
			time.Sleep(time.Millisecond)
		}
		s.must(<-done)
	})
}

// TestKilledTwiceInSplit: a follower is cloned while it has more to apply, and its log forgets that before
// it has heard of the half.
func TestKilledTwiceInSplit(t *testing.T) {
	onSite(t, 1, func(t *testing.T, s site) {
		ctx, killed := t.Context(), errors.New("killed")
		first := s.start(1, mishaps{})
		defer first.stop()
		s.fill(first)
		second := s.start(2, mishaps{
			applying: func() { time.Sleep(300 * time.Millisecond) },
			cloned:   func(int) error { return killed },
		})
		time.Sleep(10 * time.Second)
		var writing sync.WaitGroup
		for _, key := range letters[:3] { // too much for one Apply
			set := ops.AppendSet(nil, key, strings.Repeat("v", 600<<10))
			writing.Go(func() { _, _ = first.log.Do(ctx, key, set) })
			time.Sleep(30 * time.Millisecond)
		}
		writing.Wait()
		time.Sleep(200 * time.Millisecond) // it hears that they are committed
		s.must(first.ck.Admin().SplitPartitions(ctx, 2))
		time.Sleep(time.Second)
		second.stop()
		s.start(2, mishaps{opening: func(partition int) error { return []error{nil, killed}[partition] }}).stop()
		second = s.start(2, mishaps{})
		defer second.stop()
		time.Sleep(10 * time.Second)
		if stats, err := second.Stats(second.ck); stats.Keys != len(letters) {
			t.Errorf("the node has %+v, %v, want %d keys", stats, err, len(letters))
		}
	})
}
