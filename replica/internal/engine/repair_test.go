package engine

import (
	"errors"
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

func textSpan(start, end string) kv.Span { return kv.Span{Start: []byte(start), End: []byte(end)} }

func TestSpanSet_MergesAndCutsSpans(t *testing.T) {
	set := newSpanSet(textSpan("m", "p"), textSpan("c", "f"), textSpan("a", "c"),
		textSpan("d", "e"), textSpan("z", "y"))
	for want, got := range map[string]spanSet{
		"[{a f} {m p}]":       set,
		"[{a p}]":             set.with(textSpan("f", "m")),
		"[{a b} {c e} {n p}]": set.without(textSpan("b", "c"), textSpan("e", "n")),
		"[{e f}]":             set.within(textSpan("e", "m")),
	} {
		if text := fmt.Sprintf("%s", got); text != want {
			t.Errorf("got %s, want %s", text, want)
		}
	}
}

func TestRepairFormats_MatchTheGoldenFiles(t *testing.T) {
	early, late := replog.Position{Epoch: 1, Index: 2}, replog.Position{Epoch: 3, Index: 4}
	replaying := appliedState{Position: early, clock: 5, revision: 6, replayUntil: late}
	golden.Binary(t, "testdata/v1-checkpoint.golden", newSampleNode(t).Checkpoint(), replaying.encode())
	if got, err := decodeAppliedState(replaying.encode()); got != replaying || err != nil {
		t.Errorf("decoded %+v, %v; want %+v", got, err, replaying)
	}
	piece := spanCopy{span: textSpan("a", "b"), earliest: early, latest: late, items: []byte("\x01a\x01v")}
	golden.Binary(t, "testdata/v1-repair.golden", spanSet{piece.span}.appendTo(nil), piece.appendTo(nil))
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
