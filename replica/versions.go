package replica

import (
	"bytes"
	"errors"
	"reflect"

	"github.com/fxamacker/cbor/v2"
)

// During an upgrade nodes have different types for the same values. What a program does not know of
// a value is kept while it changes the rest.

// unmarshal reads a value, and reports whether it has fields that v has not.
func unmarshal(b []byte, v any) (unknown bool, err error) {
	err = strict.Unmarshal(b, v)
	if _, unknown = errors.AsType[*cbor.UnknownFieldError](err); unknown {
		err = reading.Unmarshal(b, v)
	}
	return unknown, err
}

// keep returns what a program has made of a value that it has read as a V, with the fields that a
// V has not.
func keep[V any](before, after []byte) ([]byte, error) {
	var v V
	if err := reading.Unmarshal(before, &v); err != nil {
		return nil, err
	}
	known, err := writing.Marshal(&v)
	if err != nil {
		return nil, err
	}
	return merger{}.merge(before, known, after), nil
}

// without reports whether the unknown fields of what was read as a V say nothing.
func without[V any](before []byte) bool {
	var v V
	if reading.Unmarshal(before, &v) != nil {
		return false
	}
	known, err := writing.Marshal(&v)
	return err == nil && bytes.Equal(merger{terse: true}.merge(before, known, known), known)
}

// merger keeps unknown fields; a terse one leaves those out that say nothing.
type merger struct{ terse bool }

// merge returns after with what known lacks of before. Known is what before was read as, and after
// what that was made into.
func (m merger) merge(before, known, after cbor.RawMessage) cbor.RawMessage {
	if bytes.Equal(before, known) {
		return after
	}
	var merged any
	if was, ok := readAs[map[any]cbor.RawMessage](before, known, after); ok {
		merged = m.mergeFields(was[0], was[1], was[2])
	} else if was, ok := readAs[[]cbor.RawMessage](before, known, after); ok && len(was[0]) == len(was[1]) {
		merged = m.mergeList(was[0], was[1], was[2])
	} else {
		return after
	}
	b, err := writing.Marshal(merged)
	if err != nil {
		return after // what was read can be written
	}
	return b
}

func readAs[T any](all ...cbor.RawMessage) (as []T, ok bool) {
	as = make([]T, len(all))
	for i, b := range all {
		if len(b) == 1 && b[0] == null || reading.Unmarshal(b, &as[i]) != nil {
			return nil, false
		}
	}
	return as, true
}

func (m merger) mergeFields(before, known, after map[any]cbor.RawMessage) map[any]cbor.RawMessage {
	for name, b := range before {
		k, isKnown := known[name]
		a, isThere := after[name]
		switch {
		case isKnown && isThere:
			after[name] = m.merge(b, k, a)
		case !isKnown && !isThere && !(m.terse && blank(b)):
			after[name] = b
		}
	}
	return after
}

// mergeList takes elements that are the same as before for those, and of the others the ones that
// are in their place.
func (m merger) mergeList(before, known, after []cbor.RawMessage) []cbor.RawMessage {
	taken := make([]bool, len(known))
	var others []int
	next := 0 // most lists keep their order
	for i, a := range after {
		at := next
		for at < len(known) && (taken[at] || !bytes.Equal(known[at], a)) {
			at++
		}
		if at == len(known) {
			others = append(others, i)
			continue
		}
		after[i], taken[at], next = before[at], true, at+1
	}
	for _, i := range others {
		if i < len(known) && !taken[i] {
			after[i] = m.merge(before[i], known[i], after[i])
		}
	}
	return after
}

// said returns a value of a type without the fields of structs that say nothing: the same for who does
// not know them.
func said(b cbor.RawMessage, t reflect.Type) (_ cbor.RawMessage, err error) {
	if t == nil || writesItself(t) != "" {
		return b, nil
	}
	switch t.Kind() {
	case reflect.Pointer:
		return said(b, t.Elem())
	case reflect.Slice, reflect.Array:
		if list, ok := readAs[[]cbor.RawMessage](b); ok {
			for i := 0; i < len(list[0]) && err == nil; i++ {
				list[0][i], err = said(list[0][i], t.Elem())
			}
			return rewritten(list[0], err)
		}
	case reflect.Map, reflect.Struct:
		if all, ok := readAs[map[any]cbor.RawMessage](b); ok {
			return rewritten(all[0], saidEach(all[0], t))
		}
	}
	return b, nil
}

// saidEach is said for the elements of a map, or the fields of a struct.
func saidEach(all map[any]cbor.RawMessage, t reflect.Type) (err error) {
	types := make(map[any]reflect.Type)
	if t.Kind() == reflect.Struct {
		for name, f := range stored(t) {
			types[name] = f.Type
		}
	}
	for name, b := range all {
		of := types[name]
		if t.Kind() == reflect.Map {
			of = t.Elem()
		}
		if b, err = said(b, of); err != nil {
			return err
		}
		if all[name] = b; t.Kind() == reflect.Struct && of != nil &&
			(b[0] == null || of.Kind() != reflect.Pointer && blank(b)) {
			delete(all, name)
		}
	}
	return nil
}

func rewritten(v any, err error) (cbor.RawMessage, error) {
	if err != nil {
		return nil, err
	}
	return writing.Marshal(v)
}

const null = 0xf6

// blank reports whether a value is that of a field which nobody has set. A struct of such fields is not:
// it looks as a map does whose keys say all.
func blank(b cbor.RawMessage) bool {
	switch b[0] {
	case 0x00, 0x40, 0x60, 0x80, 0xa0, 0xf4, null: // 0, no bytes, no text, no elements, no pairs, false
		return true
	}
	return bytes.Equal(b, []byte{0xf9, 0, 0}) // 0.0
}
