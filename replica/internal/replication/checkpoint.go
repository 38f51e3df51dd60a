package replication

import (
	"errors"
	"strings"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/repair"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Checkpoints
//
// Recovery needs the layout and each applied state. Suppose a bad block holds the key that says "partition 3 has
// applied entry 900". Without that position, the node could use none of the partition's intact keys. The driver
// therefore keeps a second copy outside storage, which Recover reads only if the first is damaged. That copy may be
// older, and say 700. The node then applies 701 to 900 again, which leads to the same keys.
//
// To save a checkpoint, the driver calls Checkpoint, flushes storage, and then stores the result durably. It saves one
// at a time:
//
//   - before it calls Flushed, because the log then discards the entries that follow the previous checkpoint;
//   - before and after each install, drop, and StorageBatch with Flush, because the log does not describe those;
//   - when Divergence has changed, before it commits the Reports of Repairs;
//   - before it starts a recovered engine, if Recovery.HasDropMarkers reports true.
//
// During a drop, the checkpoint has a drop marker instead of the replica's state. Recovery repeats the drop if it
// cannot read that state from storage. During an install, the checkpoint omits the replica's state. During the write
// of a layout, it omits the layout. Storage may have the old or the new value in both cases, so Recovery fails if it
// cannot read that key.
//
// Invariants:
//
//   - Storage has durably applied each state in the checkpoint, and the log has all entries applied since.
//   - No replica of a partition takes part in replication while the saved checkpoint has its drop marker. A repeated
//     drop therefore deletes only what the first drop would have deleted.

// divergenceKey is the key of Node.Divergence in a checkpoint. Storage does not have it.
const divergenceKey = "diverged"

// dropMarkerPrefix and a state key form the key of a drop marker in a checkpoint. The value is empty.
const dropMarkerPrefix = "dropping"

func dropMarkerKey(stateKey []byte) string { return dropMarkerPrefix + string(stateKey) }

// Divergence returns the encoded spans that are known to have wrong data, or "". Effects.StateChanged signals a new
// result.
func (n *Node) Divergence() string {
	if len(n.repairs.Diverged()) == 0 {
		return ""
	}
	return string(n.repairs.Diverged().AppendTo(nil))
}

// Checkpoint returns the encoded layout, applied states, drop markers and Divergence. It omits what storage is about
// to replace.
func (n *Node) Checkpoint() []byte {
	b := []byte{format.Version}
	if divergence := n.Divergence(); divergence != "" {
		b = wire.AppendBytes(wire.AppendBytes(b, divergenceKey), divergence)
	}
	newest := n.layout
	if batch := n.storage.inFlight; batch != nil && batch.Flush {
		// Each child starts with its parent's state, so the states are right for both layouts.
		newest = batch.layout
	} else if n.layout.IsValid() {
		b = wire.AppendBytes(wire.AppendBytes(b, format.LayoutKey), n.layout.Encode())
	}
	for index := range newest.Partitions {
		p := n.parentOf(index)
		switch key := newest.StateKey(index); {
		case p == nil || p.deleted:
			b = wire.AppendBytes(wire.AppendBytes(b, key), "")
		case p.state == partitionDropping:
			b = wire.AppendBytes(wire.AppendBytes(b, dropMarkerKey(key)), "")
		case p.state == partitionActive:
			b = wire.AppendBytes(wire.AppendBytes(b, key), p.applied.Encode())
		}
	}
	return b
}

// SetCheckpoint provides the last saved result of Node.Checkpoint. Without one, Recover fails with kv.ErrDamaged if
// it needs a damaged key. The error is version.ErrIncompatible or wire.ErrMalformed; the call then has no effect.
func (r *Recovery) SetCheckpoint(encoded []byte) error {
	d := wire.NewDecoder(encoded)
	if err := format.CheckVersion(&d); err != nil {
		return err
	}
	checkpoint := make(kv.Map)
	for d.More() {
		checkpoint.Set(d.Bytes(), d.Bytes())
	}
	if err := d.Finish(); err != nil {
		return err
	}
	if divergence, ok := checkpoint[divergenceKey]; ok {
		d = wire.NewDecoder(divergence)
		diverged := format.DecodeSpanSet(&d)
		if err := d.Finish(); err != nil {
			return err
		}
		r.diverged = diverged
	}
	r.checkpoint = checkpoint
	return nil
}

// HasDropMarkers reports whether the checkpoint was saved during a drop. The driver must then replace the checkpoint
// before it starts the engine, because Recover does not repeat the drop of a replica whose state is readable.
func (r *Recovery) HasDropMarkers() bool {
	for key := range r.checkpoint {
		if strings.HasPrefix(key, dropMarkerPrefix) {
			return true
		}
	}
	return false
}

func (r *Recovery) hasDropMarker(stateKey []byte) bool {
	_, found := r.checkpoint[dropMarkerKey(stateKey)]
	return found
}

// dropSpan deletes the keys of a partition that has no local replica. A new replica waits for the drop.
func (n *Node) dropSpan(index int) {
	n.addEmptyPartition(index).startDrop()
}

// checkpointReader reads damaged keys from a checkpoint, and reports the damage.
type checkpointReader struct {
	kv.Reader
	repairs *repair.Repairer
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
	r.repairs.ReportDamage(damage.Span)
	return saved, len(saved) > 0, nil
}

// markReplaying records which recovered replicas may have keys from beyond their applied position.
func (n *Node) markReplaying() {
	for _, p := range n.partitions {
		if p != nil && n.repairs.IsUnreadable(n.layout.StateKey(p.index)) {
			p.applied.ReplayUntil = p.Log().Last()
		}
	}
}
