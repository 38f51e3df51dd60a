package replog

import (
	"bytes"

	"github.com/skshohagmiah/clusterkit/replica/internal/wire"
)

// AppendPosition appends the encoding of p to b.
func AppendPosition(b []byte, p Position) []byte {
	return wire.AppendUint(wire.AppendUint(b, p.Epoch), p.Index)
}

// DecodePosition reads the result of AppendPosition.
func DecodePosition(d *wire.Decoder) Position {
	return Position{Epoch: d.Uint(), Index: d.Uint()}
}

// AppendEntries appends the encoding of prev and of the entries that follow it.
func AppendEntries(b []byte, prev Position, entries []Entry) []byte {
	b = AppendPosition(b, prev)
	b = wire.AppendInt(b, len(entries))
	for _, entry := range entries {
		b = wire.AppendUint(b, entry.Epoch)
		b = wire.AppendBytes(b, entry.Data)
	}
	return b
}

// DecodeEntries reads the result of AppendEntries. It copies the data of the entries.
func DecodeEntries(d *wire.Decoder) (prev Position, entries []Entry) {
	prev = DecodePosition(d)
	count := d.Count(2)
	if count == 0 {
		return prev, nil
	}
	entries = make([]Entry, count)
	position := prev
	for i := range entries {
		position = Position{Epoch: d.Uint(), Index: position.Index + 1}
		entries[i] = Entry{Position: position, Data: bytes.Clone(d.Bytes())}
	}
	return prev, entries
}

// AppendTo appends the encoded message to b.
func (m *Append) AppendTo(b []byte) []byte {
	b = wire.AppendUint(b, m.Epoch)
	b = wire.AppendUint(b, m.Session)
	b = wire.AppendUint(b, m.Round)
	b = wire.AppendUint(b, m.Commit)
	b = wire.AppendBool(b, m.Probe)
	return AppendEntries(b, m.Prev, m.Entries)
}

// DecodeAppend reads the result of Append.AppendTo. The message does not point into the input.
func DecodeAppend(d *wire.Decoder) Append {
	m := Append{Epoch: d.Uint(), Session: d.Uint(), Round: d.Uint(), Commit: d.Uint(), Probe: d.Bool()}
	m.Prev, m.Entries = DecodeEntries(d)
	return m
}

// AppendTo appends the encoded message to b.
func (a *Ack) AppendTo(b []byte) []byte {
	b = wire.AppendUint(b, a.Epoch)
	b = wire.AppendUint(b, a.Session)
	b = wire.AppendUint(b, a.Match)
	b = wire.AppendBool(b, a.Rejection != nil)
	if a.Rejection == nil {
		return b
	}
	b = wire.AppendUint(b, a.Rejection.Round)
	b = wire.AppendUint(b, a.Rejection.PrevIndex)
	b = AppendPosition(b, a.Rejection.Committed)
	return AppendPosition(b, a.Rejection.Last)
}

// DecodeAck reads the result of Ack.AppendTo.
func DecodeAck(d *wire.Decoder) Ack {
	ack := Ack{Epoch: d.Uint(), Session: d.Uint(), Match: d.Uint()}
	if d.Bool() {
		ack.Rejection = &Rejection{
			Round: d.Uint(), PrevIndex: d.Uint(), Committed: DecodePosition(d), Last: DecodePosition(d),
		}
	}
	return ack
}
