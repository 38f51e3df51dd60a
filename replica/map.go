package replica

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"iter"
	"reflect"
	"strings"

	"github.com/skshohagmiah/clusterkit/replica/internal/fields"
	"github.com/tidwall/btree"
)

// MapKey is what the elements of a Map are found by.
type MapKey interface {
	~string | ~int | ~int8 | ~int16 | ~int32 | ~int64 | ~uint | ~uint8 | ~uint16 | ~uint32 | ~uint64
}

// Map is a part of a table's values that may be large, ordered by its keys: the value itself,
// or a field of it. The zero Map is empty, and ready.
//
//	type Warehouse struct {
//		City  string
//		Stock replica.Map[string, int]
//	}
//
// The functions of Method, Update, View and Reconcile read the elements that they touch, and no
// others, and what they set is all that travels to the replicas. Those of a Method and of Reconcile
// run where the elements are; an Update or View elsewhere asks for each one, or for some at a time
// in a loop over All.
//
// Get, GetNear and Watch read all of a value, which has a mebibyte at most then; a larger one comes
// without its elements, and with ErrLarge. Set replaces all elements. The value that Update returns has the
// number of elements alone: to read one there panics.
//
// A Map is for one goroutine at a time, like Go's, and a copy of it is the same Map. What Get
// and All hand out is a copy: change it, and Set it.
type Map[K MapKey, V any] struct{ of *elements }

// ErrLarge: the Maps of a value have too much to be read as a whole. Read what you need of
// them, by Table.View or a Method.
var ErrLarge = errors.New("replica: the value's Maps are too large to be read whole: use View or a Method")

// Get returns the element of k; false if there is none.
func (m *Map[K, V]) Get(k K) (v V, ok bool) {
	if m.of == nil {
		return v, false
	}
	b := m.of.get(m.of.prefix + sortable(k))
	if b == "" {
		return v, false
	}
	must(reading.Unmarshal([]byte(b), &v))
	return v, true
}

// Set replaces the element of k.
func (m *Map[K, V]) Set(k K, v V) {
	b, err := marshal(v)
	must(err)
	if m.of == nil {
		m.of = &elements{prefix: prefixOf("")}
	}
	name := m.of.prefix + sortable(k)
	if was := []byte(m.of.get(name)); len(was) > 0 {
		if unknown, err := unmarshal(was, new(V)); unknown && err == nil {
			b, err = keep[V](was, b)
			must(err)
		}
	}
	m.of.set(name, string(b))
}

// Delete removes the element of k, if there is one.
func (m *Map[K, V]) Delete(k K) {
	if m.of != nil {
		m.of.set(m.of.prefix+sortable(k), "")
	}
}

// Len returns the number of elements, and reads none.
func (m *Map[K, V]) Len() int {
	if m.of == nil {
		return 0
	}
	return m.of.n
}

// IsZero reports whether there are no elements: for the tag omitzero.
func (m Map[K, V]) IsZero() bool { return m.Len() == 0 }

// All yields the elements in the order of their keys: numbers by size, text by its bytes. The
// loop may set and delete them.
func (m *Map[K, V]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		if m.of == nil {
			return
		}
		m.of.walk(func(e element) bool {
			var v V
			must(reading.Unmarshal([]byte(e.value), &v))
			return yield(unsortable[K](e.name[len(m.of.prefix):]), v)
		})
	}
}

// MarshalJSON writes an object.
func (m Map[K, V]) MarshalJSON() ([]byte, error) {
	all := make(map[K]V, m.Len())
	for k, v := range m.All() {
		all[k] = v
	}
	return json.Marshal(all)
}

// UnmarshalJSON reads an object.
func (m *Map[K, V]) UnmarshalJSON(b []byte) error {
	var all map[K]V
	if err := json.Unmarshal(b, &all); err != nil {
		return err
	}
	m.of = nil
	for k, v := range all {
		m.Set(k, v)
	}
	return nil
}

// MarshalCBOR writes the number of elements, which a table stores apart.
func (m Map[K, V]) MarshalCBOR() ([]byte, error) { return writing.Marshal(m.Len()) }

// UnmarshalCBOR reads the number of elements: until somebody says where they are, there is
// nothing else.
func (m *Map[K, V]) UnmarshalCBOR(b []byte) error {
	m.of = &elements{prefix: prefixOf(""), stored: func(string, int) []element {
		panic(broke{
			errors.New("replica: this value has the number of its Map's elements alone: " +
				"read them in the function of an Update, View or Method"),
		})
	}}
	return reading.Unmarshal(b, &m.of.n)
}

func (m *Map[K, V]) elements() **elements { return &m.of }

func (*Map[K, V]) values() reflect.Type { return reflect.TypeFor[V]() }

// mapped is a Map of any types.
type mapped interface {
	elements() **elements
	values() reflect.Type
}

// broke is what the methods of a Map panic with, which return no error.
type broke struct{ error }

func must(err error) {
	if err != nil {
		panic(broke{err})
	}
}

// element is one of a Map as it is stored: its name begins with its Map's prefix. Without a
// value it is gone.
type element struct{ name, value string }

// source returns stored elements, in their order: the first one that has a name, or comes after
// it, and up to so many in all. None: there are no more.
type source func(from string, atMost int) []element

// elements are those of one Map.
type elements struct {
	prefix string
	n      int
	stored source                    // nil: there are none
	known  map[string]string         // the stored ones that were looked at; "" is none
	wrote  btree.Map[string, string] // "" is gone
}

func prefixOf(field string) string { return string(fields.Append(nil, field)) }

func (e *elements) get(name string) (value string) {
	if value, ok := e.wrote.Get(name); ok || e.stored == nil {
		return value
	}
	value, ok := e.known[name]
	if !ok {
		if found := e.stored(name, 1); len(found) > 0 && found[0].name == name {
			value = found[0].value
		}
		if e.known == nil {
			e.known = make(map[string]string)
		}
		e.known[name] = value
	}
	return value
}

func (e *elements) set(name, value string) {
	was := e.get(name)
	if was == "" && value != "" {
		e.n++
	} else if was != "" && value == "" {
		e.n--
	}
	e.wrote.Set(name, value)
}

// walkAtOnce is how many elements a loop asks for at a time.
const walkAtOnce = 256

// walk yields the elements in their order. Yield may set others.
func (e *elements) walk(yield func(element) bool) {
	var ahead []element // the stored ones that come next
	for from, more := e.prefix, e.stored != nil; ; {
		if len(ahead) == 0 && more {
			ahead = e.stored(from, walkAtOnce)
			more = len(ahead) > 0
		}
		var next element
		e.wrote.Ascend(from, func(name, value string) bool { next = element{name, value}; return false })
		if len(ahead) > 0 && (next.name == "" || ahead[0].name <= next.name) {
			if ahead[0].name != next.name {
				next = ahead[0]
			}
			ahead = ahead[1:]
		}
		if next.name == "" || !strings.HasPrefix(next.name, e.prefix) || next.value != "" && !yield(next) {
			return
		}
		from = next.name + "\x00"
	}
}

// sortable writes a key so that its bytes have the order of keys.
func sortable[K MapKey](k K) string {
	switch v := reflect.ValueOf(k); {
	case v.CanInt():
		return string(binary.BigEndian.AppendUint64(nil, uint64(v.Int())^1<<63)) //#nosec G115 -- all bits count
	case v.CanUint():
		return string(binary.BigEndian.AppendUint64(nil, v.Uint()))
	default:
		return v.String()
	}
}

// unsortable reads what sortable has written.
func unsortable[K MapKey](s string) (k K) {
	switch v := reflect.ValueOf(&k).Elem(); {
	case v.CanInt():
		v.SetInt(int64(binary.BigEndian.Uint64([]byte(s)) ^ 1<<63)) //#nosec G115 -- all bits count
	case v.CanUint():
		v.SetUint(binary.BigEndian.Uint64([]byte(s)))
	default:
		v.SetString(s)
	}
	return k
}
