package repair

import (
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// Patch asks the driver to make all written storage batches durable, and then to replace Span atomically and durably
// by the keys of Each. The driver calls PatchDone afterwards, whatever the outcome.
type Patch struct {
	Span kv.Span
	// Discard means that the driver must not call Each. It stores the keys of WriteDerivedKeys, and then makes the
	// keys of Span that are still unreadable absent.
	Discard bool

	// partition is nil if the span belongs to no replica. state is the partition's AppliedState.
	partition *Partition
	state     format.AppliedState
	layout    format.Layout
	// machineLogs are the command logs of the partition, if Discard is set.
	machineLogs []format.CommandLog
	// items are those of a Piece, and entries bring them to the position of state.
	items   []byte
	entries []replog.Entry
}

// Each calls add for the keys of the patch in ascending order. It may be called concurrently with the engine's
// methods. It returns the first error of add, or wire.ErrMalformed.
func (patch *Patch) Each(add func(key, value []byte) error) error {
	content := make(kv.Map)
	d := wire.NewDecoder(patch.items)
	for d.More() {
		content.Set(d.Bytes(), d.Bytes())
	}
	if err := d.Finish(); err != nil {
		return err
	}
	for _, entry := range patch.entries {
		if err := format.ApplyEntry(content, patch.Span, entry.Data); err != nil {
			return err
		}
	}
	content.Set(format.LayoutKey, patch.layout.Encode())
	if patch.partition != nil {
		content.Set(patch.layout.StateKey(patch.partition.index), patch.state.Encode())
	}
	for _, key := range slices.Sorted(maps.Keys(content)) {
		if !patch.Span.Contains([]byte(key)) {
			continue
		}
		if err := add([]byte(key), content[key]); err != nil {
			return err
		}
	}
	return nil
}

// Buckets returns the keys of all buckets that the span of a patch with Discard overlaps.
func (patch *Patch) Buckets() kv.Span {
	first, last := format.OrdinalsOf(patch.Span)
	return kv.Span{Start: format.AppendKeyPrefix(nil, first, 0), End: format.AppendKeyPrefix(nil, last, format.KindEnd)}
}

// WriteDerivedKeys writes what a patch with Discard must not lose: the AppliedState, and the expiry index of the
// remaining records. It also marks the command logs that lose keys. The iterator yields the readable keys of Buckets.
// The method may be called concurrently with the engine's methods. The error is wire.ErrMalformed.
func (patch *Patch) WriteDerivedKeys(w kv.Writer, readable kv.Iterator) error {
	w.Set(patch.layout.StateKey(patch.partition.index), patch.state.Encode())
	for _, log := range patch.machineLogs {
		if !log.Span().Intersect(patch.Span).IsEmpty() {
			log.MarkBroken(w)
		}
	}
	for valid := readable.SeekGE(patch.Buckets().Start); valid; valid = readable.Next() {
		key := readable.Key()
		if kind := key[format.OrdinalBytes]; kind != format.KindData && kind != format.KindIdempotency {
			continue
		}
		stored, err := format.DecodeRecord(readable.Value())
		if err != nil {
			return err
		}
		if indexKey := format.ExpiryKey(key, stored.Deadline); stored.Deadline != 0 && patch.Span.Contains(indexKey) {
			w.Set(indexKey, nil)
		}
	}
	return nil
}

// Partition returns the index of the replica that the patch changes, or false if its span belongs to no replica.
func (patch *Patch) Partition() (index int, ok bool) {
	if patch.partition == nil {
		return 0, false
	}
	return patch.partition.index, true
}

// IsPatching reports whether a patch is in flight.
func (r *Repairer) IsPatching() bool { return r.patch != nil }

// canPatch reports whether a patch may start. Only one is in flight, and none during a change of the layout.
func (r *Repairer) canPatch() bool {
	return r.patch == nil && r.env.Topology() != nil && !r.env.IsSplitting() && r.env.Clock.Now() >= r.nextPatch
}

func (r *Repairer) startPatch(patch *Patch) {
	patch.layout = r.env.Layout()
	if p := patch.partition; p != nil {
		patch.state = *p.replica.Applied()
	}
	if patch.Discard {
		for _, table := range r.env.Topology().Tables {
			if table.Options.StateMachine {
				log := patch.layout.CommandLog(patch.partition.index, table.StorageName())
				patch.machineLogs = append(patch.machineLogs, log)
			}
		}
	}
	r.patch = patch
	r.env.StartPatch(patch)
}

// PatchDone reports the outcome of the patch in flight, and returns that patch. If it is not installed, its span must
// be unchanged.
func (r *Repairer) PatchDone(installed bool) *Patch {
	patch := r.patch
	r.patch = nil
	if installed {
		r.Replaced(patch.Span)
	} else {
		r.nextPatch = r.env.Clock.Now() + patchRetryInterval
	}
	return patch
}
