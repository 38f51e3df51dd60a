package format

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// AppliedState describes the last entry that storage has applied to a partition.
type AppliedState struct {
	replog.Position
	// Clock and Revision are those of the last entry that is not an epoch mark.
	Clock    time.Duration
	Revision uint64
	// ReplayUntil is set by a recovery from a checkpoint. Storage may then have the effects of later entries, up
	// to this one. The encoding has it only until it is reached.
	ReplayUntil replog.Position
	// ClearedDrop is the Raft index of the last dropped table whose keys are deleted, or 0. PurgedDrop is the same
	// for the expiry index. The encoding has them only after the first drop.
	ClearedDrop, PurgedDrop uint64
}

// Encode returns the value of Layout.StateKey.
func (s AppliedState) Encode() []byte {
	b := replog.AppendPosition(nil, s.Position)
	b = wire.AppendUint(wire.AppendDuration(b, s.Clock), s.Revision)
	if s.IsReplaying() {
		b = replog.AppendPosition(b, s.ReplayUntil)
	} else if s.ClearedDrop != 0 {
		b = replog.AppendPosition(b, replog.Position{})
	}
	if s.ClearedDrop != 0 {
		b = wire.AppendUint(wire.AppendUint(b, s.ClearedDrop), s.PurgedDrop)
	}
	return b
}

// DecodeAppliedState reverses AppliedState.Encode. The error is wire.ErrMalformed.
func DecodeAppliedState(b []byte) (AppliedState, error) {
	d := wire.NewDecoder(b)
	s := AppliedState{Position: replog.DecodePosition(&d), Clock: d.Duration(), Revision: d.Uint()}
	if d.More() {
		s.ReplayUntil = replog.DecodePosition(&d)
	}
	if d.More() {
		s.ClearedDrop = d.Uint()
		s.PurgedDrop = d.Uint()
	}
	return s, d.Finish()
}

// After returns the state that results from applying entries, which must not be empty.
func (s AppliedState) After(entries []replog.Entry) AppliedState {
	s.Position = entries[len(entries)-1].Position
	for _, entry := range entries {
		if len(entry.Data) == 0 {
			continue
		}
		r := ReadEntry(entry.Data)
		s.Clock = r.Clock
		s.Revision = r.Revision
		switch c, ok := r.NextDropChange(); {
		case !ok:
		case c.Kind == ChangeClear:
			s.ClearedDrop = c.Drop().Index
		default:
			s.PurgedDrop = c.Drop().Index
		}
	}
	return s
}

// IsReplaying reports whether storage may be ahead of the applied position, because that is from a checkpoint.
// A primary has finished when it opens: an entry of a later epoch follows all entries that storage had applied.
func (s AppliedState) IsReplaying() bool { return s.Compare(s.ReplayUntil) < 0 }

// ApplyEntry adds the changes of an entry to w, as far as they are within span. Nothing else may change the span
// until the store has applied w. The error is wire.ErrMalformed, or a failure of the store.
func ApplyEntry(w kv.ReadWriter, span kv.Span, data []byte) error {
	var cleared tableSet
	r := ReadEntry(data)
	for c, ok := r.NextEffectiveChange(); ok; c, ok = r.NextEffectiveChange() {
		switch {
		case c.Kind == ChangeClear:
			cleared = append(cleared, c.Drop().Name)
		case c.Kind == ChangePurged:
			// It changes only the AppliedState.
		case c.Kind == ChangeDeleteRange:
			if keys := span.Intersect(kv.Span{Start: c.Key, End: c.value}); !keys.IsEmpty() {
				kv.DeleteRangeLazily(w, keys)
			}
		case c.ConcernsCommandLog() && c.IsDiscard():
			setInEveryBucket(w, span, c)
		case !span.Contains(c.Key):
			// The entry precedes a split, and the key belongs to the other child.
		case c.Kind == ChangePut:
			w.Set(c.Key, c.value)
		default:
			w.Delete(c.Key)
		}
	}
	if r.Err() != nil || len(cleared) == 0 {
		return r.Err()
	}
	slices.Sort(cleared)
	return cleared.clear(w, span) // The entry has no other changes, so the order does not matter.
}

// setInEveryBucket applies a put once for each bucket of a span, so that every child of a later split has the key.
func setInEveryBucket(w kv.Writer, span kv.Span, put Change) {
	first, last := OrdinalsOf(span)
	for ordinal := first; ordinal <= last; ordinal++ {
		key := append(AppendKeyPrefix(nil, ordinal, put.Key[OrdinalBytes]), put.Key[KeyPrefixBytes:]...)
		if span.Contains(key) {
			w.Set(key, put.value)
		}
	}
}
