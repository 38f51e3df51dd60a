package replica

import (
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
)

// removals is how many removed keys a partition remembers.
const removals = 1024

// removed remembers when rows were removed last, for a while: for watchers who ask again a
// moment later, and for changes of a key that was absent. It is the same on every replica.
type removed struct {
	at    map[string]uint64
	order []went // a key may be there several times
	// before is when the last one was removed that is forgotten.
	before uint64
}

// went is one removal.
type went struct {
	key string
	seq uint64
}

func (r *removed) add(key string, seq uint64) {
	if r.at == nil {
		r.at = make(map[string]uint64)
	}
	r.at[key] = seq
	r.order = append(r.order, went{key, seq})
	for len(r.order) > removals {
		if oldest := r.order[0]; r.at[oldest.key] == oldest.seq {
			r.before = max(r.before, oldest.seq)
			delete(r.at, oldest.key)
		}
		r.order = r.order[1:]
	}
}

func (r *removed) clone() removed { return removed{maps.Clone(r.at), slices.Clone(r.order), r.before} }

func (r *removed) appendTo(b []byte) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, r.before), uint64(len(r.order)))
	for _, w := range r.order {
		b = binary.AppendUvarint(fields.Append(b, w.key), w.seq)
	}
	return b
}

// read reads what appendTo has written. The snapshots of earlier versions end before it.
func (r *removed) read(in *stream) {
	if _, err := in.r.Peek(1); errors.Is(err, io.EOF) {
		return
	}
	r.before, r.at = in.uvarint(), make(map[string]uint64)
	for n := in.uvarint(); n > 0 && in.err == nil; n-- {
		key, seq := string(in.bytes()), in.uvarint()
		if r.order = append(r.order, went{key, seq}); seq > 0 {
			r.at[key] = seq
		}
	}
}

// follow has a change be carried out only if its key is still as it was read.
func (c *change) follow(was read) {
	c.epoch = was.epoch
	if c.was, c.absent = was.seq, was.seq == 0; c.absent {
		c.was = was.last
	}
}

// overtaken reports whether a change was made of another row than the one that is there. A key
// that was absent, and is, may have come and gone with a higher Seq.
func (r *rows) overtaken(c *change, now row) bool {
	if c.absent {
		return now.seq != 0 || r.changed(c.key, c.was)
	}
	return now.seq != c.was && c.was != whatever && (c.was != adds || now.state == "")
}

// changed reports whether a row may have changed since then; 0 is before everything.
func (r *rows) changed(key string, since uint64) bool {
	now, _ := r.all.Get(key)
	return since == 0 || since < r.gone.before || now.seq > since || r.gone.at[key] > since
}
