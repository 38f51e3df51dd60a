package engine

import (
	"errors"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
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
	n := newSampleNode(t)
	n.partitions[0].state = partitionInstalling
	var recovery Recovery
	n.must(recovery.SetCheckpoint(n.Checkpoint()))
	_, err := recovery.Finish(singleConfig("a"), unreadableStore{}, singleSegmentBytes)
	if !errors.Is(err, kv.ErrDamaged) {
		t.Errorf("got %v, want kv.ErrDamaged", err)
	}
}
