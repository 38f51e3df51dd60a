package node_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// ownerOf returns the primary of the key, another node, and the key's partition.
func ownerOf(t *testing.T, nodes []*Node, key string) (owner, other *Node, p *topology.Partition) {
	t.Helper()
	for _, node := range nodes {
		partition, err := node.Ownership.GetPartition(key)
		switch {
		case err != nil:
			t.Fatal(err)
		case node.Ownership.IsPrimary(partition):
			owner, p = node, partition
		default:
			other = node
		}
	}
	if owner == nil {
		t.Fatal("no node owns " + key)
	}
	return owner, other, p
}

// startBlockedWrite starts a write that stays in flight until release is called.
func startBlockedWrite(t *testing.T, node *Node, key string) (release func() error) {
	t.Helper()
	released, result := make(chan struct{}), make(chan error, 1)
	var writing sync.WaitGroup
	writing.Go(func() {
		result <- node.Ownership.Write(t.Context(), key, func(context.Context, Token) error { <-released; return nil })
	})
	synctest.Wait()
	return func() error { close(released); writing.Wait(); return <-result }
}

// TestWrite_DelaysHandover checks that a partition gets no new primary while a write is in flight, and
// that the old primary redirects new writes.
func TestWrite_DelaysHandover(t *testing.T) {
	run(t, testWriteDelaysHandover)
}

func testWriteDelaysHandover(t *testing.T, c *cluster) {
	nodes := c.form(3)
	owner, other, p := ownerOf(t, nodes, "k")
	release := startBlockedWrite(t, owner, "k")
	if err := owner.Operator.MovePartition(t.Context(), p.ID, "", other.ID()); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second)
	if now := other.Topology().Partitions[p.Index]; now.Epoch != p.Epoch || other.Ownership.IsPrimary(now) {
		t.Errorf("the partition was handed over with a write in flight: %+v", now)
	}
	if owner.Ownership.IsPrimary(p) || owner.Ownership.Lookups().GetPrimary(p.Public()) != nil {
		t.Error("the old primary is still reported as primary during the handover")
	}
	for _, handedOver := range []bool{false, true} { // during the handover, writes wait at the new primary
		err := owner.Ownership.Write(t.Context(), "k", func(context.Context, Token) error {
			t.Error("two owners")
			return nil
		})
		redirect, ok := errors.AsType[*topology.NotPrimaryError](err)
		if !ok || !errors.Is(err, topology.ErrNotPrimary) ||
			redirect.Primary == nil || redirect.Primary.ID != other.ID() {
			t.Fatalf("Write on the old primary (handed over: %v) = %v, want a redirect", handedOver, err)
		}
		if err := other.Ownership.WaitVersion(t.Context(), redirect.Version); err != nil {
			t.Fatal(err)
		}
		if !handedOver {
			time.AfterFunc(time.Second, func() {
				if err := release(); err != nil {
					t.Errorf("the write that delayed the handover: %v", err)
				}
			})
		}
		write := func(context.Context, Token) error { return nil }
		if err := other.Ownership.Write(t.Context(), "k", write); err != nil {
			t.Errorf("Write on the new primary: %v", err)
		}
	}
}

// TestWrite_UnknownOutcomeAfterHandoverTimeout checks that a move does not wait forever for a blocked
// write, and that the write then does not report success.
func TestWrite_UnknownOutcomeAfterHandoverTimeout(t *testing.T) {
	run(t, testWriteUnknownOutcomeAfterHandoverTimeout)
}

func testWriteUnknownOutcomeAfterHandoverTimeout(t *testing.T, c *cluster) {
	nodes := c.form(2)
	owner, other, p := ownerOf(t, nodes, "k")
	release := startBlockedWrite(t, owner, "k")
	if err := owner.Operator.MovePartition(t.Context(), p.ID, "", other.ID()); err != nil {
		t.Fatal(err)
	}
	awaitTopology(t, other, "the new owner", func(topo *topology.Topology) bool {
		return topo.Partitions[p.Index].Epoch > p.Epoch
	})
	if err := release(); !errors.Is(err, topology.ErrUnknown) {
		t.Errorf("Write that outlasted the handover = %v, want ErrUnknown", err)
	}
}

// TestMark_RemovesAReplicaOnceForConcurrentWrites checks that a replica that has missed writes leaves the in-sync
// set before they are acknowledged, and then copies the partition again. Only one of the removals can take effect,
// and the others must not fail their writes.
func TestMark_RemovesAReplicaOnceForConcurrentWrites(t *testing.T) {
	run(t, testMarkRemovesAReplicaOnceForConcurrentWrites)
}

func testMarkRemovesAReplicaOnceForConcurrentWrites(t *testing.T, c *cluster) {
	nodes := c.form(3)
	owner, other, p := ownerOf(t, nodes, "k")
	token := tokenOfWrite(t, owner, "k")
	var removals sync.WaitGroup
	for range 8 {
		removals.Go(func() {
			if err := owner.Ownership.MarkOutOfSync(t.Context(), token, other.ID()); err != nil {
				t.Errorf("Mark = %v, want nil", err)
			}
			after := owner.Topology().Partitions[p.Index].Replica(other.ID())
			if after.Session == p.Replica(other.ID()).Session {
				t.Errorf("Mark has returned, and %s can become primary without the write: %+v", other.ID(), after)
			}
		})
	}
	removals.Wait()
	awaitTopology(t, owner, "the replica to have copied again", func(topo *topology.Topology) bool {
		return healthy(topo, 3)
	})
}

// TestWrite_NoSelfRedirectWithoutLease checks that an isolated primary reports that no primary is
// available once its lease expires.
func TestWrite_NoSelfRedirectWithoutLease(t *testing.T) {
	run(t, testWriteNoSelfRedirectWithoutLease)
}

func testWriteNoSelfRedirectWithoutLease(t *testing.T, c *cluster) {
	nodes := c.form(3)
	owner, _, p := ownerOf(t, nodes, "k")
	result := make(chan error, 1)
	var writing sync.WaitGroup
	writing.Go(func() {
		result <- owner.Ownership.Write(t.Context(), "k", func(ctx context.Context, _ Token) error {
			<-ctx.Done()
			return nil
		})
	})
	synctest.Wait()
	c.network.Isolate(c.ip(owner))
	writing.Wait() // the write's context is canceled when the lease expires
	if err := <-result; !errors.Is(err, topology.ErrUnknown) {
		t.Errorf("Write that outlasted the lease = %v, want ErrUnknown", err)
	}
	if n := owner.Ownership.Lookups().GetPrimary(p.Public()); n != nil {
		t.Errorf("GetPrimary without a lease = %s, want nil", n.ID)
	}
	err := owner.Ownership.Write(t.Context(), "k", func(context.Context, Token) error {
		t.Error("written without a lease")
		return nil
	})
	if redirect, ok := errors.AsType[*topology.NotPrimaryError](err); !ok || redirect.Primary != nil {
		t.Errorf("Write without a lease = %v, want NotPrimaryError with no primary", err)
	}
	err = owner.Ownership.Read(t.Context(), "k", func(*public.Partition) error {
		t.Error("read without a lease")
		return nil
	})
	if !errors.Is(err, topology.ErrNotPrimary) {
		t.Errorf("Read without a lease = %v, want ErrNotPrimary", err)
	}
	c.network.Heal()
}

// tokenOfWrite returns the fencing token that a write of the key gets.
func tokenOfWrite(t *testing.T, node *Node, key string) (token Token) {
	t.Helper()
	err := node.Ownership.Write(t.Context(), key, func(_ context.Context, current Token) error {
		token = current
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return token
}

// TestWrite_TokenRisesWithEachPrimary moves a partition to another node and back, twice.
func TestWrite_TokenRisesWithEachPrimary(t *testing.T) {
	run(t, testWriteTokenRisesWithEachPrimary)
}

func testWriteTokenRisesWithEachPrimary(t *testing.T, c *cluster) {
	nodes := c.form(3)
	owner, other, p := ownerOf(t, nodes, "k")
	before := tokenOfWrite(t, owner, "k")
	if want := (Token{PartitionID: p.ID, Partition: p.Index, Epoch: p.Epoch}); before != want {
		t.Fatalf("the token is %+v, want %+v", before, want)
	}
	pause := fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}} // Only the test moves partitions.
	if err := owner.Operator.Operate(t.Context(), pause); err != nil {
		t.Fatal(err)
	}
	for _, next := range []*Node{other, owner, other, owner} {
		if err := next.Operator.MovePartition(t.Context(), p.ID, "", next.ID()); err != nil {
			t.Fatal(err)
		}
		for _, node := range nodes {
			awaitTopology(t, node, "the end of the move", func(topo *topology.Topology) bool {
				return topo.Partitions[p.Index].Primary == next.ID() && topo.Partitions[p.Index].Move == nil
			})
		}
		after := tokenOfWrite(t, next, "k")
		if after.Epoch <= before.Epoch {
			t.Errorf("%s writes in epoch %d, want more than %d", next.ID(), after.Epoch, before.Epoch)
		}
		before = after
	}
}
