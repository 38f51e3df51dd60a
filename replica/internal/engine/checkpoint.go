package engine

import (
	"errors"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Checkpoints
//
// Recovery needs the layout and each appliedState. Without them it could use none of the intact keys. The driver
// therefore keeps a second copy outside storage, which Recovery reads only if the first is damaged. The copy may be
// older than storage, because applying entries again leads to the same keys.
//
// To save a checkpoint, the driver calls Checkpoint, flushes storage, and then stores the result durably. It saves one
// at a time:
//
//   - before it calls Flushed, because the log then discards the entries that follow the previous checkpoint;
//   - before and after each install, drop, and StorageBatch with Flush, because the log does not describe those;
//   - when Divergence has changed, before it sends DamageReports.
//
// Invariant: storage has durably applied each state in the checkpoint, and the log has all entries applied since.

// divergenceKey is the key of Engine.Divergence in a checkpoint. Storage does not have it.
const divergenceKey = "diverged"

// Divergence returns the encoded spans that are known to have wrong data, or "". Effects.StateChanged signals a new
// result.
func (e *Engine) Divergence() string {
	if len(e.damage.diverged) == 0 {
		return ""
	}
	return string(e.damage.diverged.appendTo(nil))
}

// restoreDivergence resumes the repairs of an earlier process. It ignores the spans of dropped replicas.
func (e *Engine) restoreDivergence(saved spanSet) {
	for index, p := range e.partitions {
		if p != nil {
			e.damage.diverged = e.damage.diverged.with(saved.within(e.layout.span(index))...)
		}
	}
}

// Checkpoint returns the encoded layout, applied states and Divergence. It omits what storage is about to replace.
func (e *Engine) Checkpoint() []byte {
	b := []byte{FormatVersion}
	if divergence := e.Divergence(); divergence != "" {
		b = wire.AppendBytes(wire.AppendBytes(b, divergenceKey), divergence)
	}
	if !e.layout.isValid() || e.nextTopology != nil {
		return b
	}
	b = wire.AppendBytes(wire.AppendBytes(b, layoutKey), e.layout.encode())
	for index, p := range e.partitions {
		switch key := e.layout.stateKey(index); {
		case p == nil:
			b = wire.AppendBytes(wire.AppendBytes(b, key), "")
		case p.state == partitionActive:
			b = wire.AppendBytes(wire.AppendBytes(b, key), p.applied.encode())
		}
	}
	return b
}

// SetCheckpoint provides the last saved result of Engine.Checkpoint. Without one, Finish fails with kv.ErrDamaged if
// it needs a damaged key. The error is version.ErrIncompatible or wire.ErrMalformed; the call then has no effect.
func (r *Recovery) SetCheckpoint(encoded []byte) error {
	d := wire.NewDecoder(encoded)
	if err := checkVersion(&d); err != nil {
		return err
	}
	checkpoint := make(mapWriter)
	for d.More() {
		checkpoint.Set(d.Bytes(), d.Bytes())
	}
	if err := d.Finish(); err != nil {
		return err
	}
	if divergence, ok := checkpoint[divergenceKey]; ok {
		d = wire.NewDecoder(divergence)
		diverged := decodeSpanSet(&d)
		if err := d.Finish(); err != nil {
			return err
		}
		r.diverged = diverged
	}
	r.checkpoint = checkpoint
	return nil
}

// checkpointReader reads damaged keys from a checkpoint, and reports the damage to the engine.
type checkpointReader struct {
	kv.Reader
	engine *Engine
	// checkpoint has an empty value for a key that does not exist.
	checkpoint map[string][]byte
}

func (r checkpointReader) Get(key []byte) ([]byte, bool, error) {
	value, found, err := r.Reader.Get(key)
	damage, isDamaged := errors.AsType[*kv.DamageError](err)
	saved, isSaved := r.checkpoint[string(key)]
	if !isDamaged || !isSaved {
		return value, found, err
	}
	r.engine.ReportDamage(damage.Span)
	return saved, len(saved) > 0, nil
}

// markReplaying records which recovered replicas may have keys from beyond their applied position.
func (e *Engine) markReplaying() {
	for _, p := range e.partitions {
		if p != nil && e.damage.unreadable.covers(kv.KeySpan(e.layout.stateKey(p.index))) {
			p.applied.replayUntil = p.log().Last()
		}
	}
}

// isReplaying reports whether storage may be ahead of the applied position, because that is from a checkpoint.
// A primary has finished when it opens: an entry of a later epoch follows all entries that storage had applied.
func (s appliedState) isReplaying() bool { return s.Compare(s.replayUntil) < 0 }
