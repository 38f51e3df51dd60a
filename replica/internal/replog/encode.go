package replog

import (
	"encoding/binary"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
)

// AppendEntries appends entries to b that follow each other, for a disk or a network.
func AppendEntries(b []byte, es []Entry) []byte {
	b = binary.AppendUvarint(b, uint64(len(es)))
	if len(es) > 0 {
		b = binary.AppendUvarint(b, es[0].Index)
	}
	for _, e := range es {
		b = fields.Append(binary.AppendUvarint(b, e.Epoch), e.Change)
	}
	return b
}

// ReadEntries returns what AppendEntries has written. The entries do not refer to what
// they are read from.
func ReadEntries(r *fields.Reader) []Entry {
	n := r.Uvarint()
	if n == 0 {
		return nil
	}
	first := r.Uvarint()
	if n > uint64(len(r.B))/2 { // each has two bytes at least
		r.Bad = true
		return nil
	}
	es := make([]Entry, n)
	for i := range es {
		es[i].Index = first + uint64(i) //#nosec G115 -- an index
		es[i].Epoch = r.Uvarint()
		es[i].Change = slices.Clone(r.Bytes())
	}
	return es
}

// AppendTo appends the message to b.
func (m *Append) AppendTo(b []byte) []byte {
	for _, f := range []uint64{m.Epoch, m.Session, m.Prev.Epoch, m.Prev.Index, m.Commit, number(m.Ask)} {
		b = binary.AppendUvarint(b, f)
	}
	return AppendEntries(b, m.Entries)
}

// ReadAppend returns what AppendTo has written.
func ReadAppend(r *fields.Reader) Append {
	m := Append{
		Epoch: r.Uvarint(), Session: r.Uvarint(), Prev: readPlace(r), Commit: r.Uvarint(), Ask: r.Uvarint() == 1,
	}
	m.Entries = ReadEntries(r)
	next := m.Prev.Index + 1
	if len(m.Entries) > 0 && m.Entries[0].Index != next {
		r.Bad = true
	}
	return m
}

// AppendTo appends the answer to b.
func (s *Standing) AppendTo(b []byte) []byte {
	ended := s.Fatal != Place{}
	for _, f := range []uint64{
		s.Epoch, s.Session, s.Stored.Epoch, s.Stored.Index, number(s.Refused) | number(s.Renew)<<1 | number(ended)<<2,
	} {
		b = binary.AppendUvarint(b, f)
	}
	if ended {
		b = binary.AppendUvarint(binary.AppendUvarint(b, s.Fatal.Epoch), s.Fatal.Index)
	}
	if !s.Refused {
		return b
	}
	for _, f := range []uint64{s.Near.Epoch, s.Near.Index, s.Applied.Epoch, s.Applied.Index} {
		b = binary.AppendUvarint(b, f)
	}
	return b
}

// ReadStanding returns what AppendTo has written.
func ReadStanding(r *fields.Reader) Standing {
	s := Standing{Epoch: r.Uvarint(), Session: r.Uvarint(), Stored: readPlace(r)}
	flags := r.Uvarint()
	if s.Refused, s.Renew = flags&1 > 0, flags&2 > 0; flags&4 > 0 {
		s.Fatal = readPlace(r)
	}
	if s.Refused {
		s.Near, s.Applied = readPlace(r), readPlace(r)
	}
	return s
}

func readPlace(r *fields.Reader) Place { return Place{Epoch: r.Uvarint(), Index: r.Uvarint()} }

func number(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}
