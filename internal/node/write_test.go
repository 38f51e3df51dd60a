package node

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/ownership"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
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
		result <- node.Ownership.Write(t.Context(), key, func(context.Context, Owned) error { <-released; return nil })
	})
	synctest.Wait()
	return func() error { close(released); writing.Wait(); return <-result }
}

// TestWrite_DelaysHandover checks that a partition gets no new primary while a write is in flight, and
// that the old primary redirects new writes.
func TestWrite_DelaysHandover(t *testing.T) {
	simulate(t, testWriteDelaysHandover)
}

func testWriteDelaysHandover(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 3)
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
		err := owner.Ownership.Write(t.Context(), "k", func(context.Context, Owned) error {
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
		write := func(context.Context, Owned) error { return nil }
		if err := other.Ownership.Write(t.Context(), "k", write); err != nil {
			t.Errorf("Write on the new primary: %v", err)
		}
	}
}

// TestWrite_UnknownOutcomeAfterHandoverTimeout checks that a move does not wait forever for a blocked
// write, and that the write then does not report success.
func TestWrite_UnknownOutcomeAfterHandoverTimeout(t *testing.T) {
	simulate(t, testWriteUnknownOutcomeAfterHandoverTimeout)
}

func testWriteUnknownOutcomeAfterHandoverTimeout(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 2)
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

// TestReplicate_EvictsUnresponsiveReplica checks that an unresponsive replica leaves the in-sync set
// before the write is acknowledged, and then copies the partition again.
func TestReplicate_EvictsUnresponsiveReplica(t *testing.T) {
	simulate(t, testReplicateEvictsUnresponsiveReplica)
}

func testReplicateEvictsUnresponsiveReplica(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 3)
	owner, _, p := ownerOf(t, nodes, "k")
	var unresponsiveID string
	began := time.Now()
	err := owner.Ownership.Write(t.Context(), "k", func(ctx context.Context, o Owned) error {
		unresponsiveID = o.Replicas[0].ID
		return o.Replicate(ctx, func(ctx context.Context, n public.Node) error {
			if n.ID == unresponsiveID {
				<-ctx.Done()
				return ctx.Err()
			}
			return nil
		})
	})
	if err != nil || time.Since(began) < ownership.ReplicaTimeout {
		t.Errorf("Write = %v after %v, want nil after at least ReplicaTimeout", err, time.Since(began))
	}
	before, after := p.Replica(unresponsiveID), owner.Topology().Partitions[p.Index].Replica(unresponsiveID)
	if after.Session == before.Session {
		t.Errorf("the write was acknowledged, and %s can become primary without it: %+v", unresponsiveID, after)
	}
	awaitTopology(t, owner, "the replica to have copied again", func(topo *topology.Topology) bool {
		return healthy(topo, 3)
	})
}

// TestWrite_NoSelfRedirectWithoutLease checks that an isolated primary reports that no primary is
// available once its lease expires.
func TestWrite_NoSelfRedirectWithoutLease(t *testing.T) {
	simulate(t, testWriteNoSelfRedirectWithoutLease)
}

func testWriteNoSelfRedirectWithoutLease(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 3)
	owner, _, p := ownerOf(t, nodes, "k")
	result := make(chan error, 1)
	var writing sync.WaitGroup
	writing.Go(func() {
		result <- owner.Ownership.Write(t.Context(), "k", func(ctx context.Context, _ Owned) error {
			<-ctx.Done()
			return nil
		})
	})
	synctest.Wait()
	host, _, _ := net.SplitHostPort(owner.httpAddr)
	sim.network.Isolate(host)
	writing.Wait() // the write's context is canceled when the lease expires
	if err := <-result; !errors.Is(err, topology.ErrUnknown) {
		t.Errorf("Write that outlasted the lease = %v, want ErrUnknown", err)
	}
	if n := owner.Ownership.Lookups().GetPrimary(p.Public()); n != nil {
		t.Errorf("GetPrimary without a lease = %s, want nil", n.ID)
	}
	err := owner.Ownership.Write(t.Context(), "k", func(context.Context, Owned) error {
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
	sim.network.Heal()
}

func TestApply_AcceptsOnlyCurrentPrimary(t *testing.T) {
	simulate(t, testApplyAcceptsOnlyCurrentPrimary)
}

func testApplyAcceptsOnlyCurrentPrimary(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 3)
	owner, other, p := ownerOf(t, nodes, "k")
	var stamp topology.Stamp
	if err := owner.Ownership.Write(t.Context(), "k", func(_ context.Context, o Owned) error {
		stamp = o.Stamp
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	stored := 0
	store := func() error { stored++; return nil }
	if err := other.Ownership.Apply(t.Context(), stamp, store); err != nil || stored != 1 {
		t.Errorf("a replica refuses its owner's write: %v", err)
	}
	if err := owner.Ownership.Apply(t.Context(), stamp, store); !errors.Is(err, topology.ErrConflict) {
		t.Errorf("Apply on the primary = %v, want ErrConflict", err)
	}
	err := other.Ownership.Apply(t.Context(), topology.Stamp{Partition: 1 << 20}, store)
	if !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("Apply to an unknown partition = %v, want ErrInvalid", err)
	}
	if err := other.Operator.MovePartition(t.Context(), p.ID, "", other.ID()); err != nil {
		t.Fatal(err)
	}
	for _, node := range nodes {
		awaitTopology(t, node, "the new owner", func(topo *topology.Topology) bool {
			return topo.Partitions[p.Index].Epoch > stamp.Epoch
		})
		if err := node.Ownership.Apply(t.Context(), stamp, store); !errors.Is(err, topology.ErrNotPrimary) {
			t.Errorf("%s: Apply with an old epoch = %v, want ErrNotPrimary", node.ID(), err)
		}
	}
	if stored != 1 {
		t.Errorf("stored %d times, want 1", stored)
	}
	if next := (topology.Stamp{Epoch: stamp.Epoch + 1}); !next.After(stamp) || stamp.After(next) ||
		stamp.After(stamp) {
		t.Error("Stamp.After must compare epochs before sequence numbers")
	}
}

// TestServeCopy_WaitsForWritesInFlight checks that only the primary serves a copy, and only after
// earlier writes have finished. Those writes are not replicated to the learner, so the copy must
// include them.
func TestServeCopy_WaitsForWritesInFlight(t *testing.T) {
	simulate(t, testServeCopyWaitsForWritesInFlight)
}

func testServeCopyWaitsForWritesInFlight(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 3)
	owner, other, p := ownerOf(t, nodes, "k")
	err := other.Ownership.ServeCopy(t.Context(), p.Index, p.Version, func() error {
		t.Error("the copy function ran on a replica")
		return nil
	})
	if !errors.Is(err, topology.ErrNotPrimary) {
		t.Errorf("ServeCopy on a replica = %v, want ErrNotPrimary", err)
	}
	err = owner.Ownership.ServeCopy(t.Context(), -1, 0, func() error { return nil })
	if !errors.Is(err, topology.ErrInvalid) {
		t.Errorf("ServeCopy of an unknown partition = %v, want ErrInvalid", err)
	}
	release := startBlockedWrite(t, owner, "k")
	written, served := false, make(chan error, 1)
	var serving sync.WaitGroup
	serving.Go(func() {
		served <- owner.Ownership.ServeCopy(t.Context(), p.Index, p.Version, func() error {
			if !written {
				t.Error("the copy started before a write in flight finished")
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
