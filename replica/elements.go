package replica

import (
	"bufio"
	"context"
	"encoding/binary"
	"reflect"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/tidwall/btree"
)

const (
	// elementsBytes is about how much of a Map an answer brings.
	elementsBytes = 256 << 10
	// alongAll is how much a value with Maps has at most that is read whole, and alongSome one whose
	// elements come along though they could be asked for one by one.
	alongAll, alongSome = 1 << 20, 4 << 10
)

// parts are the elements of a value's Maps by their names, nil for none. What is published is
// never written again.
type parts = *btree.Map[string, string]

// amend returns parts with some elements changed. The old ones stay as they are, for who reads them.
func amend(old parts, changed []element) parts {
	if len(changed) == 0 {
		return old
	}
	next := new(btree.Map[string, string])
	if old != nil {
		*next = *old // whose nodes belong to neither, and are copied before they change
	}
	for _, e := range changed {
		if e.value == "" {
			next.Delete(e.name)
		} else {
			next.Set(e.name, e.value)
		}
	}
	if next.Len() == 0 {
		return nil
	}
	return next.Copy()
}

// sourceOf reads parts.
func sourceOf(p parts) source {
	if p == nil {
		return nil
	}
	return func(from string, atMost int) (all []element) {
		size := 0
		p.Ascend(from, func(name, value string) bool {
			all = append(all, element{name, value})
			size += len(name) + len(value)
			return len(all) < atMost && size < elementsBytes
		})
		return all
	}
}

func appendElements(b []byte, all []element) []byte {
	for _, e := range all {
		b = fields.Append(fields.Append(b, e.name), e.value)
	}
	return b
}

func readElements(r *fields.Reader) (all []element) {
	for len(r.B) > 0 {
		all = append(all, element{string(r.Bytes()), string(r.Bytes())})
	}
	return all
}

// appendTo appends a row's state and, if that has Maps, these or the word that they are too
// large to come along.
func (r row) appendTo(b []byte, along int) []byte {
	b = fields.Append(b, r.state)
	if r.parts == nil {
		return b
	}
	size := len(r.state)
	r.parts.Scan(func(name, value string) bool { size += len(name) + len(value); return size <= along })
	if size > along {
		return append(b, 0)
	}
	b = append(b, 1)
	r.parts.Scan(func(name, value string) bool { b = appendElements(b, []element{{name, value}}); return true })
	return b
}

// value is what appendTo has written.
type value struct {
	state string
	from  source
	large bool // from has nothing
}

func readValue(r *fields.Reader) value {
	v := value{state: string(r.Bytes())}
	if come := r.B; len(come) > 0 {
		r.Take(1)
		v.large = come[0] == 0
		v.from = sourceOf(amend(nil, readElements(r)))
	}
	return v
}

// writeParts writes what comes before, and parts.
func writeParts(w *bufio.Writer, before []byte, p parts) error {
	if p == nil {
		_, err := w.Write(append(before, 0))
		return err
	}
	_, err := w.Write(binary.AppendUvarint(before, uint64(p.Len()))) //#nosec G115 -- a length
	p.Scan(func(name, value string) bool {
		if err == nil {
			_, err = w.Write(appendElements(nil, []element{{name, value}}))
		}
		return err == nil
	})
	return err
}

// readParts reads what writeParts has written.
func readParts(in *stream) parts {
	n := in.uvarint()
	if n == 0 || in.err != nil {
		return nil
	}
	all := new(btree.Map[string, string])
	for ; n > 0 && in.err == nil; n-- {
		all.Load(string(in.bytes()), string(in.bytes()))
	}
	return all.Copy()
}

// elements answers with some that the Maps of a row have, if it has not changed since.
func (c *core) elements(p *clusterkit.Partition, key string, ask *fields.Reader) []byte {
	seq, atMost := ask.Uvarint(), ask.Uvarint()
	var found row
	clock := uint64(0)
	if err := c.host.Read(p, func(s host.State) {
		clock = c.clocks.now(p, s.(*rows).clock)
		found = s.(*rows).get(key)
	}); err != nil {
		return unable(err)
	}
	if ask.Bad || found.seq != seq {
		return say(tellConflict, clock)
	}
	reply := say(tellDone, clock)
	if found.parts != nil {
		//#nosec G115 -- bounded
		reply = appendElements(reply, sourceOf(found.parts)(string(ask.B), int(min(atMost, walkAtOnce))))
	}
	return reply
}

// elements asks for those of a key, as of one seq.
func (t *Table[S]) elements(ctx context.Context, key string, seq uint64) source {
	return func(from string, atMost int) []element {
		request := binary.AppendUvarint(fields.Append([]byte{askElements}, rowOf(t.name, key)), seq)
		request = binary.AppendUvarint(request, uint64(atMost)) //#nosec G115 -- not negative
		b, err := t.asker.ask(ctx, key, append(request, from...))
		must(err)
		r := fields.Reader{B: b}
		all := readElements(&r)
		if r.Bad {
			must(errMalformed)
		}
		return all
	}
}

// place is where a type has a Map.
type place struct {
	index  []int // of the field; none: it is the Map itself
	prefix string
}

// mapsOf returns where the Maps of a type are.
func mapsOf(t reflect.Type) (all []place) {
	if isMap(t) {
		return []place{{prefix: prefixOf("")}}
	}
	for i := 0; t.Kind() == reflect.Struct && i < t.NumField(); i++ {
		if f := t.Field(i); nameOfField(f) != "" && isMap(f.Type) {
			all = append(all, place{f.Index, prefixOf(nameOfField(f))})
		}
	}
	return all
}

func isMap(t reflect.Type) bool { return reflect.PointerTo(t).Implements(reflect.TypeFor[mapped]()) }

func (p place) in(s any) **elements {
	return reflect.ValueOf(s).Elem().FieldByIndex(p.index).Addr().Interface().(mapped).elements()
}

// bind has the Maps of a value read from a source.
func bind(s any, maps []place, from source) (bound []*elements) {
	for _, p := range maps {
		of, n := p.in(s), 0
		if *of != nil {
			n = (*of).n
		}
		*of = &elements{prefix: p.prefix, n: n, stored: from}
		bound = append(bound, *of)
	}
	return bound
}

// changed returns what has changed of the Maps of a value since it was bound: all that they
// have, if it was not.
func changed(s any, maps []place, bound []*elements) (all []element) {
	for i, p := range maps {
		now := *p.in(s)
		if i < len(bound) {
			if now == bound[i] {
				now.wrote.Scan(func(name, value string) bool { all = append(all, element{name, value}); return true })
				continue
			}
			was := elements{prefix: p.prefix, stored: bound[i].stored} // another Map was assigned
			was.walk(func(e element) bool { all = append(all, element{name: e.name}); return true })
		}
		if now != nil {
			now.walk(func(e element) bool {
				all = append(all, element{p.prefix + e.name[len(now.prefix):], e.value})
				return true
			})
		}
	}
	return all
}
