package replication_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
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

type unreadableStore struct{ kv.Reader }

func (unreadableStore) Get(key []byte) ([]byte, bool, error) {
	return nil, false, &kv.DamageError{Span: kv.KeySpan(key)}
}

// recoverFrom recovers a node from a checkpoint, the node's log and the given store.
func (n *node) recoverFrom(checkpoint []byte, store kv.Reader) (*node, error) {
	var recovery replication.Recovery
	for _, batch := range n.Log {
		n.must(recovery.Replay(batch))
	}
	n.must(recovery.SetCheckpoint(checkpoint))
	return recoverNode(n.t, n.Config().NodeID, &recovery, store)
}

func TestRecovery_RepeatsADropIfTheStateIsDamaged(t *testing.T) {
	for _, splitWaits := range []bool{false, true} {
		n := newNode(t, "a", enginetest.Topology("a"))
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
	n := newNode(t, "a", enginetest.Topology("a"))
	want := n.Position(0)
	n.startDrop()
	recovered, err := n.recoverFrom(n.Checkpoint(), n.Store)
	n.must(err)
	if got := recovered.Position(0); got != want {
		t.Errorf("got the position %v, want %v", got, want)
	}
}

func TestRecovery_KeepsTheReplicaThatFollowsADrop(t *testing.T) {
	n := newNode(t, "a", enginetest.Topology("a"))
	n.startDrop()
	drop := n.TakeEffects().Drops[0]
	again := enginetest.Topology("a")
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
	n := newNode(t, "a", enginetest.Topology("a"))
	want := n.Position(0)
	n.startSplit()
	batch := n.NextStorageBatch()
	checkpoint := n.Checkpoint()
	check := func(stored format.Layout) {
		for index := range stored.Partitions {
			recovered, err := n.recoverFrom(checkpoint, damagedKeyStore{n.Store, stored.StateKey(index)})
			n.must(err)
			if got := recovered.Position(index); got != want || recovered.Layout() != stored {
				t.Errorf("partition %d: got %v in %+v, want %v in %+v", index, got, recovered.Layout(), want, stored)
			}
		}
		_, err := n.recoverFrom(checkpoint, damagedKeyStore{n.Store, format.LayoutKey})
		if !errors.Is(err, kv.ErrDamaged) {
			t.Errorf("got %v for a damaged layout, want kv.ErrDamaged", err)
		}
	}
	check(n.Layout())
	n.must(batch.WriteTo(n.Store))
	check(format.Layout{InitialPartitions: 1, Partitions: 2, Buckets: 4})
}

func TestRecovery_DoesNotGuessADamagedPosition(t *testing.T) {
	_, n, _ := newSamplePair(t)
	header := replication.SnapshotHeader{Session: 1, Span: n.Layout().Span(0)}
	snapshot, err := replication.NewIncomingSnapshot(header.AppendTo(nil))
	n.must(err)
	state := format.AppliedState{Position: replog.Position{Epoch: 1, Index: 100}}
	n.must(snapshot.Observe(n.Layout().StateKey(0), state.Encode()))
	if !n.OfferSnapshot(snapshot) {
		t.Fatal("the follower refuses the snapshot")
	}
	var recovery replication.Recovery
	n.must(recovery.SetCheckpoint(n.Checkpoint()))
	_, err = recoverNode(t, "b", &recovery, unreadableStore{})
	if !errors.Is(err, kv.ErrDamaged) {
		t.Errorf("got %v, want kv.ErrDamaged", err)
	}
}

func TestRecovery_RestoresTheLogAndTheAppliedState(t *testing.T) {
	n := newSampleNode(t)
	var recovery replication.Recovery
	for _, batch := range n.Log {
		n.must(recovery.Replay(batch))
	}
	e, err := recoverNode(t, "a", &recovery, n.Store)
	n.must(err)
	got, want := e.Status(), n.Status()
	sameUsage := got.RetainedBytes == want.RetainedBytes && got.UnappliedBytes == want.UnappliedBytes
	if *e.partition().Applied() != *n.partition().Applied() || !sameUsage {
		t.Errorf("recovered %+v, want %+v", got, want)
	}
}
