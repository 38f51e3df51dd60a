package engine

import (
	"bytes"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// spanCopy is the content of a span on another replica. An empty span means that the replica cannot help.
type spanCopy struct {
	span kv.Span
	// The content is that of one position from earliest to latest. The source does not read its AppliedState to find
	// out which, because that key may be damaged.
	earliest, latest replog.Position
	// items are length-prefixed keys and values.
	items []byte
}

func (c *spanCopy) appendTo(b []byte) []byte {
	b = format.AppendSpan(b, c.span)
	b = replog.AppendPosition(replog.AppendPosition(b, c.earliest), c.latest)
	return wire.AppendBytes(b, c.items)
}

func decodeSpanCopy(d *wire.Decoder) *spanCopy {
	c := &spanCopy{span: format.DecodeSpan(d), earliest: replog.DecodePosition(d), latest: replog.DecodePosition(d)}
	c.items = bytes.Clone(d.Bytes())
	return c
}

// copyLookup reads a span for another replica. It shortens the span after maxBytes.
type copyLookup struct {
	spanCopy
	node     string
	maxBytes int
	// installs is partition.installs at the start.
	installs uint64
}

func (l *copyLookup) run(iterator kv.Iterator) error {
	for valid := iterator.SeekGE(l.span.Start); valid; valid = iterator.Next() {
		key := iterator.Key()
		if len(l.items) >= l.maxBytes {
			l.span.End = bytes.Clone(key)
			break
		}
		if isState := len(key) == format.KeyPrefixBytes && key[format.OrdinalBytes] == format.KindState; !isState {
			l.items = wire.AppendBytes(wire.AppendBytes(l.items, key), iterator.Value())
		}
	}
	return nil
}

// Patch asks the driver to make all written storage batches durable, and then to replace Span atomically and durably
// by the keys of Each. The driver calls PatchDone afterwards, whatever the outcome.
type Patch struct {
	Span kv.Span
	// Discard means that the driver must not call Each. It stores the keys of WriteDerivedKeys, and then makes the
	// keys of Span that are still unreadable absent. See lost.go.
	Discard bool

	// partition is nil if the span belongs to no replica. state is the partition's AppliedState.
	partition *partition
	state     format.AppliedState
	layout    format.Layout
	// items are those of a spanCopy, and entries bring them to the position of state.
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
