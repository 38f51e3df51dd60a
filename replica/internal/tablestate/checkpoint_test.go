package tablestate

import (
	"bytes"
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
)

// damagedKeyStore cannot read one key.
type damagedKeyStore struct {
	kv.Reader
	key []byte
}

func (s damagedKeyStore) Get(key []byte) ([]byte, bool, error) {
	if bytes.Equal(key, s.key) {
		return nil, false, &kv.DamageError{Span: kv.KeySpan(key)}
	}
	return s.Reader.Get(key)
}

// recoverFrom recovers a node from a checkpoint, the node's log and the given store.
func (n *singleNode) recoverFrom(checkpoint []byte, store kv.Reader) (*singleNode, error) {
	var recovery replication.Recovery
	for _, batch := range n.batches {
		n.must(recovery.Replay(batch))
	}
	n.must(recovery.SetCheckpoint(checkpoint))
	return recoverNode(n.t, n.nodeID, &recovery, store)
}

// startDrop takes the replica from the node.
func (n *singleNode) startDrop() {
	without := singleTopology("a")
	without.Version++
	without.Partitions[0] = &topology.Partition{Epoch: 1}
	n.must(n.SetTopology(without))
}

func (n *singleNode) startSplit() {
	split := singleTopology("a")
	split.Version += 2
	split.Partitions = append(split.Partitions, split.Partitions[0])
	n.must(n.SetTopology(split))
}

func TestRecovery_RepeatsADropIfTheStateIsDamaged(t *testing.T) {
	for _, splitWaits := range []bool{false, true} {
		n := newSingleNode(t, "a", singleTopology("a"))
		n.startDrop()
		if splitWaits {
			n.startSplit()
		}
		recovered, err := n.recoverFrom(n.Checkpoint(), unreadableStore{})
		n.must(err)
		if drops := recovered.TakeEffects().Drops; len(drops) != 1 {
			t.Errorf("got the drops %v, want one", drops)
		}
		if position := recovered.Position(0); position.Index != 0 {
			t.Errorf("the dropped replica claims the position %v", position)
		}
	}
}

func TestRecovery_DoesNotRepeatADropIfTheStateIsReadable(t *testing.T) {
	n := newSingleNode(t, "a", singleTopology("a"))
	want := n.Position(0)
	n.startDrop()
	recovered, err := n.recoverFrom(n.Checkpoint(), n.store)
	n.must(err)
	if got := recovered.Position(0); got != want {
		t.Errorf("got the position %v, want %v", got, want)
	}
}

func TestRecovery_KeepsTheReplicaThatFollowsADrop(t *testing.T) {
	n := newSingleNode(t, "a", singleTopology("a"))
	n.startDrop()
	drop := n.TakeEffects().Drops[0]
	again := singleTopology("a")
	again.Version += 2
	n.must(n.SetTopology(again))
	n.SpanDeleted(drop)
	checkpoint := n.Checkpoint()
	n.Dropped(drop)
	n.must(n.settle())
	recovered, err := n.recoverFrom(checkpoint, unreadableStore{})
	n.must(err)
	if got, want := recovered.Position(0), n.Position(0); got != want || got.Index == 0 {
		t.Errorf("got the position %v, want %v after the first entry", got, want)
	}
}

func TestRecovery_NeedsOnlyTheLayoutDuringASplit(t *testing.T) {
	n := newSingleNode(t, "a", singleTopology("a"))
	want := n.Position(0)
	n.startSplit()
	batch := n.NextStorageBatch()
	checkpoint := n.Checkpoint()
	check := func(stored format.Layout) {
		for index := range stored.Partitions {
			recovered, err := n.recoverFrom(checkpoint, damagedKeyStore{n.store, stored.StateKey(index)})
			n.must(err)
			if got := recovered.Position(index); got != want || recovered.Layout() != stored {
				t.Errorf("partition %d: got %v in %+v, want %v in %+v", index, got, recovered.Layout(), want, stored)
			}
		}
		_, err := n.recoverFrom(checkpoint, damagedKeyStore{n.store, format.LayoutKey})
		if !errors.Is(err, kv.ErrDamaged) {
			t.Errorf("got %v for a damaged layout, want kv.ErrDamaged", err)
		}
	}
	check(n.Layout())
	n.must(batch.WriteTo(n.store))
	check(format.Layout{InitialPartitions: 1, Partitions: 2, Buckets: 4})
}
