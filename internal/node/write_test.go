package node

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// ownerOf returns the owner of the key, and another node.
func ownerOf(t *testing.T, nodes []*Node, key string) (owner, other *Node, p *topology.Partition) {
	t.Helper()
	for _, c := range nodes {
		q, err := c.GetPartition(key)
		switch {
		case err != nil:
			t.Fatal(err)
		case c.IsPrimary(q):
			owner, p = c, q
		default:
			other = c
		}
	}
	if owner == nil {
		t.Fatal("nobody owns " + key)
	}
	return owner, other, p
}

// hold begins a write that goes on until release is called.
func hold(t *testing.T, c *Node, key string) (release func() error) {
	t.Helper()
	released, ended := make(chan struct{}), make(chan error, 1)
	var writing sync.WaitGroup
	writing.Go(func() {
		ended <- c.Write(t.Context(), key, func(context.Context, Owned) error { <-released; return nil })
	})
	synctest.Wait()
	return func() error { close(released); writing.Wait(); return <-ended }
}

// TestAMoveWaitsForWrites: nobody else owns a partition while a write of its
// owner is under way, and what comes next is told where to go.
func TestAMoveWaitsForWrites(t *testing.T) { virtual(t, moveWaits) }

func moveWaits(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	owner, other, p := ownerOf(t, nodes, "k")
	release := hold(t, owner, "k")
	if err := owner.MovePartition(t.Context(), p.ID, "", other.ID()); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second)
	if now := other.Topology().Partitions[p.Index]; now.Epoch != p.Epoch || other.IsPrimary(now) {
		t.Errorf("the partition was handed over while a write is under way: %+v", now)
	}
	if owner.IsPrimary(p) || owner.GetPrimary(p) != nil {
		t.Error("a primary that hands over is to be asked still")
	}
	for _, handed := range []bool{false, true} { // what comes meanwhile waits at the next owner
		err := owner.Write(t.Context(), "k", func(context.Context, Owned) error { t.Error("two owners"); return nil })
		not, ok := errors.AsType[*topology.NotPrimaryError](err)
		if !ok || !errors.Is(err, topology.ErrNotPrimary) || not.Primary == nil || not.Primary.ID != other.ID() {
			t.Fatalf("the old owner, handed over %v, says %v", handed, err)
		}
		if err := other.WaitVersion(t.Context(), not.Version); err != nil {
			t.Fatal(err)
		}
		if !handed {
			time.AfterFunc(time.Second, func() {
				if err := release(); err != nil {
					t.Errorf("the write that the move has waited for: %v", err)
				}
			})
		}
		if err := other.Write(t.Context(), "k", func(context.Context, Owned) error { return nil }); err != nil {
			t.Errorf("the new owner, which knows as much: %v", err)
		}
	}
}

// TestAWriteThatHangsIsGivenUp: a move does not wait for ever, and then the
// write does not succeed.
func TestAWriteThatHangsIsGivenUp(t *testing.T) { virtual(t, hangingWrite) }

func hangingWrite(t *testing.T, l *lab) {
	nodes := l.cluster(t, 2)
	owner, other, p := ownerOf(t, nodes, "k")
	release := hold(t, owner, "k")
	if err := owner.MovePartition(t.Context(), p.ID, "", other.ID()); err != nil {
		t.Fatal(err)
	}
	await(t, other, "the new owner", func(top *topology.Topology) bool {
		return top.Partitions[p.Index].Epoch > p.Epoch
	})
	if err := release(); !errors.Is(err, topology.ErrUnknown) {
		t.Errorf("a write that had another owner beside it: %v", err)
	}
}

// TestAReplicaThatDoesNotAnswer is taken out of the in-sync set before the write
// is acknowledged, and copies anew.
func TestAReplicaThatDoesNotAnswer(t *testing.T) { virtual(t, silentReplica) }

func silentReplica(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	owner, _, p := ownerOf(t, nodes, "k")
	var silent string
	began := time.Now()
	err := owner.Write(t.Context(), "k", func(ctx context.Context, o Owned) error {
		silent = o.Replicas[0].ID
		return o.Replicate(ctx, func(ctx context.Context, n topology.Node) error {
			if n.ID == silent {
				<-ctx.Done()
				return ctx.Err()
			}
			return nil
		})
	})
	if err != nil || time.Since(began) < replicaWait {
		t.Errorf("acknowledged after %v: %v", time.Since(began), err)
	}
	before, after := p.Replica(silent), owner.Topology().Partitions[p.Index].Replica(silent)
	if after.Session == before.Session {
		t.Errorf("the write was acknowledged, and %s can become primary without it: %+v", silent, after)
	}
	await(t, owner, "the replica to have copied again", func(top *topology.Topology) bool { return healthy(top, 3) })
}

// TestWithoutALeaseNobodyForwardsToHimself: a node that is cut off knows of no
// other owner, and says that nobody can be asked.
func TestWithoutALeaseNobodyForwardsToHimself(t *testing.T) { virtual(t, cutOff) }

func cutOff(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	owner, _, p := ownerOf(t, nodes, "k")
	ended := make(chan error, 1)
	var writing sync.WaitGroup
	writing.Go(func() {
		ended <- owner.Write(t.Context(), "k", func(ctx context.Context, _ Owned) error { <-ctx.Done(); return nil })
	})
	synctest.Wait()
	host, _, _ := net.SplitHostPort(owner.httpAddr)
	l.network.Isolate(host)
	writing.Wait() // its context ends with the lease
	if err := <-ended; !errors.Is(err, topology.ErrUnknown) {
		t.Errorf("a write whose owner lost its lease: %v", err)
	}
	if n := owner.GetPrimary(p); n != nil {
		t.Errorf("without a lease, %s is to be asked", n.ID)
	}
	err := owner.Write(t.Context(), "k", func(context.Context, Owned) error {
		t.Error("written without a lease")
		return nil
	})
	if not, ok := errors.AsType[*topology.NotPrimaryError](err); !ok || not.Primary != nil {
		t.Errorf("without a lease, Write says %v", err)
	}
	err = owner.Read(t.Context(), "k", func(*topology.Partition) error { t.Error("read without a lease"); return nil })
	if !errors.Is(err, topology.ErrNotPrimary) {
		t.Errorf("without a lease, Read says %v", err)
	}
	l.network.Heal()
}

// TestApplyKnowsWhoMayWrite: replicas take writes of the owner of now.
func TestApplyKnowsWhoMayWrite(t *testing.T) { virtual(t, applies) }

func applies(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	owner, other, p := ownerOf(t, nodes, "k")
	var stamp topology.Stamp
	if err := owner.Write(t.Context(), "k", func(_ context.Context, o Owned) error {
		stamp = o.Stamp
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	stored := 0
	store := func() error { stored++; return nil }
	if err := other.Apply(t.Context(), stamp, store); err != nil || stored != 1 {
		t.Errorf("a replica refuses its owner's write: %v", err)
	}
	if err := owner.Apply(t.Context(), stamp, store); !errors.Is(err, topology.ErrConflict) {
		t.Errorf("the owner applies what it has sent: %v", err)
	}
	if err := other.Apply(t.Context(), topology.Stamp{Partition: 1 << 20}, store); !errors.Is(err,
		topology.ErrInvalid) {
		t.Errorf("a partition that is none: %v", err)
	}
	if err := other.MovePartition(t.Context(), p.ID, "", other.ID()); err != nil {
		t.Fatal(err)
	}
	for _, c := range nodes {
		await(t, c, "the new owner", func(top *topology.Topology) bool {
			return top.Partitions[p.Index].Epoch > stamp.Epoch
		})
		if err := c.Apply(t.Context(), stamp, store); !errors.Is(err, topology.ErrNotPrimary) {
			t.Errorf("%s takes a write of an owner that was replaced: %v", c.ID(), err)
		}
	}
	if stored != 1 {
		t.Errorf("stored %d times", stored)
	}
	if next := (topology.Stamp{Epoch: stamp.Epoch + 1}); !next.After(stamp) || stamp.After(next) ||
		stamp.After(stamp) {
		t.Error("epochs come before sequence numbers")
	}
}

// TestACopyHasWhatItsReaderIsNotSent: the owner serves it, when the writes that
// began before it have ended.
func TestACopyHasWhatItsReaderIsNotSent(t *testing.T) { virtual(t, serveCopy) }

func serveCopy(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	owner, other, p := ownerOf(t, nodes, "k")
	if err := other.ServeCopy(t.Context(), p.Index, p.Version,
		func() error { t.Error("a replica's copy"); return nil }); !errors.Is(err, topology.ErrNotPrimary) {
		t.Errorf("a replica serves a copy: %v", err)
	}
	if err := owner.ServeCopy(t.Context(), -1, 0, func() error { return nil }); !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("a partition that is none: %v", err)
	}
	release := hold(t, owner, "k")
	written, served := false, make(chan error, 1)
	var serving sync.WaitGroup
	serving.Go(func() {
		served <- owner.ServeCopy(t.Context(), p.Index, p.Version, func() error {
			if !written {
				t.Error("the copy lacks a write that was under way")
			}
			return nil
		})
	})
	time.Sleep(time.Second)
	written = true
	if err := release(); err != nil {
		t.Error(err)
	}
	serving.Wait()
	if err := <-served; err != nil {
		t.Error(err)
	}
}
