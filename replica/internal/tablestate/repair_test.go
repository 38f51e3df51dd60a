package tablestate

import (
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

func TestRepairFormats_MatchTheGoldenFiles(t *testing.T) {
	early, late := replog.Position{Epoch: 1, Index: 2}, replog.Position{Epoch: 3, Index: 4}
	replaying := format.AppliedState{Position: early, Clock: 5, Revision: 6, ReplayUntil: late}
	golden.Binary(t, "testdata/v1-checkpoint.golden", newSampleNode(t).Checkpoint(), replaying.Encode())
	if got, err := format.DecodeAppliedState(replaying.Encode()); got != replaying || err != nil {
		t.Errorf("decoded %+v, %v; want %+v", got, err, replaying)
	}
}

type unreadableStore struct{ kv.Reader }

func (unreadableStore) Get(key []byte) ([]byte, bool, error) {
	return nil, false, &kv.DamageError{Span: kv.KeySpan(key)}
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
