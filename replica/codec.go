package replica

import (
	"cmp"
	"encoding"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/fxamacker/cbor/v2"
)

// By its defaults the library cuts times to seconds, and refuses to read strings that
// are no UTF-8 and long or deep values, which it has written.
var (
	writing, errWriting = func() (cbor.EncMode, error) {
		o := cbor.CoreDetEncOptions()
		o.Time = cbor.TimeRFC3339NanoUTC
		return o.EncMode()
	}()
	reading, errReading = readBy.DecMode()
	// strict refuses fields that a type has not.
	strict, errStrict = func() (cbor.DecMode, error) {
		o := readBy
		o.ExtraReturnErrors = cbor.ExtraDecErrorUnknownField
		return o.DecMode()
	}()
	readBy = cbor.DecOptions{
		UTF8: cbor.UTF8DecodeInvalid, MaxArrayElements: 1<<31 - 1, MaxMapPairs: 1<<31 - 1,
		FieldNameMatching: cbor.FieldNameMatchingCaseSensitive,
		MaxNestedLevels:   1 << 10,
	}
)

// marshal returns the stored form of a value, if that can be read again.
func marshal(v any) ([]byte, error) {
	if endless(reflect.TypeOf(v)) && deeper(reflect.ValueOf(v), 4*readBy.MaxNestedLevels) {
		return nil, fmt.Errorf("a %T has itself inside, or too many levels: "+
			"give a pointer back the tag cbor:\"-\" (%w)", v, ErrType)
	}
	b, err := writing.Marshal(v)
	if err == nil && len(b) > readBy.MaxNestedLevels { // each level has a byte
		err = reading.Wellformed(b)
	}
	if err != nil {
		return nil, fmt.Errorf("%w (%w)", err, ErrType)
	}
	return b, nil
}

// endlessTypes remembers what endless has found.
var endlessTypes sync.Map

// endless reports whether values of a type may have any depth. To write one that has itself inside would
// end the process.
func endless(t reflect.Type) bool {
	is, known := endlessTypes.Load(t)
	if !known {
		is = t != nil && recurs(t, make(map[reflect.Type]bool))
		endlessTypes.Store(t, is)
	}
	return is.(bool)
}

func recurs(t reflect.Type, above map[reflect.Type]bool) bool {
	if above[t] || writesItself(t) != "" {
		return above[t]
	}
	above[t] = true
	defer delete(above, t)
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return recurs(t.Elem(), above)
	case reflect.Map:
		return recurs(t.Key(), above) || recurs(t.Elem(), above)
	case reflect.Struct:
		return slices.ContainsFunc(slices.Collect(t.Fields()), func(f reflect.StructField) bool {
			return recurs(f.Type, above)
		})
	}
	return t.Kind() == reflect.Interface
}

// deeper reports whether what is stored of a value has more than so many levels.
func deeper(v reflect.Value, levels int) bool {
	if !v.IsValid() || !endless(v.Type()) || levels == 0 {
		return levels == 0
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return deeper(v.Elem(), levels-1)
	case reflect.Struct:
		for f, field := range v.Fields() {
			if nameOfField(f) != "" && deeper(field, levels-1) {
				return true
			}
		}
	default:
		for key, e := range v.Seq2() {
			if deeper(key, levels-1) || deeper(e, levels-1) {
				return true
			}
		}
	}
	return false
}

// nameOfField returns the name under which a field is stored; "" if it is not.
func nameOfField(f reflect.StructField) string {
	if tag := tagOf(f); tag != "-" && (f.IsExported() || f.Anonymous) {
		name, _, _ := strings.Cut(tag, ",")
		return cmp.Or(name, f.Name)
	}
	return ""
}

func tagOf(f reflect.StructField) string { return cmp.Or(f.Tag.Get("cbor"), f.Tag.Get("json")) }

// stored yields the fields of a struct by their stored names. Those of an embedded struct are its own.
func stored(t reflect.Type) iter.Seq2[string, reflect.StructField] {
	return func(yield func(string, reflect.StructField) bool) {
		all := []reflect.Type{t}
		for i := 0; i < len(all) && i < readBy.MaxNestedLevels; i++ { // a struct may embed a pointer to itself
			for f := range all[i].Fields() {
				if inner := flattened(f); inner != nil {
					all = append(all, inner)
				} else if name := nameOfField(f); name != "" && !yield(name, f) {
					return
				}
			}
		}
	}
}

// flattened returns the struct of a field that is embedded and has no name; nil for others.
func flattened(f reflect.StructField) reflect.Type {
	t := f.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if name, _, _ := strings.Cut(tagOf(f), ","); !f.Anonymous || name != "" || t.Kind() != reflect.Struct {
		return nil
	}
	return t
}

// ambiguous says which name several fields of a struct have: all but one would be lost, or all.
func ambiguous(t reflect.Type, where string) error {
	seen := make(map[string]bool)
	for name := range stored(t) {
		if seen[name] {
			return fmt.Errorf("%s has two fields that are stored as %s: "+
				"give one another name by a tag cbor, or the struct that is embedded a name", where, name)
		}
		seen[name] = true
	}
	return nil
}

// unsendable is unfit for the arguments and answers of methods.
func unsendable[T any]() error {
	if t := reflect.TypeFor[T](); len(mapsOf(t)) > 0 {
		return fmt.Errorf("%s has a replica.Map, whose elements stay in their table: use a map (%w)", t, ErrType)
	}
	return unfit[T]()
}

// unfit returns ErrType if something of a T would be lost on the way to another node.
func unfit[T any]() error {
	t := reflect.TypeFor[T]()
	if err := storable(t, t.String(), make(map[reflect.Type]bool)); err != nil {
		return fmt.Errorf("%w (%w)", err, ErrType)
	}
	return nil
}

// storable says what of a type would be lost on the way to another node.
func storable(t reflect.Type, where string, above map[reflect.Type]bool) error {
	if isMap(t) {
		return placed(t, where, above)
	}
	if by := writesItself(t); by != "" || above[t] {
		if by != "" && t.Kind() == reflect.Struct && t.NumField() > 1 && inherited(t, by) {
			return fmt.Errorf("%s would lose all but the embedded field by whose %s it is read: "+
				"give that field a name", where, by)
		}
		return nil // as time.Time does
	}
	if by := writtenBy(t); by != "" {
		return fmt.Errorf("%s is written by its %s, and could not be read again: add Un%s", where, by, "m"+by[1:])
	}
	above[t] = true
	defer delete(above, t)
	switch t.Kind() {
	case reflect.Chan, reflect.Func, reflect.Interface, reflect.UnsafePointer, reflect.Uintptr, reflect.Complex64,
		reflect.Complex128:
		return fmt.Errorf("%s has type %s, which means nothing on another node: leave it out", where, t)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return storable(t.Elem(), where, above)
	case reflect.Map:
		return errors.Join(storable(t.Key(), where, above), storable(t.Elem(), where, above))
	case reflect.Struct:
		all := []error{ambiguous(t, where)}
		for f := range t.Fields() {
			if !f.IsExported() && f.Name != "_" {
				all = append(all, fmt.Errorf("%s.%s would be lost: export it, with a capital letter", where, f.Name))
				continue
			}
			switch tag, own := f.Tag.Lookup("cbor"); {
			case own && tag == "-": // as it says
			case !own && f.Tag.Get("json") == "-":
				all = append(all, fmt.Errorf("%s.%s would be lost by its tag json:\"-\": "+
					"add cbor:\"%s\" to keep it, or cbor:\"-\"", where, f.Name, f.Name))
			default:
				all = append(all, storable(f.Type, where+"."+f.Name, above))
			}
		}
		return errors.Join(all...)
	}
	return nil
}

// writtenBy returns the method that writes a type in a form of its own, or "".
func writtenBy(t reflect.Type) string {
	switch self := reflect.PointerTo(t); {
	case self.Implements(reflect.TypeFor[cbor.Marshaler]()):
		return "MarshalCBOR"
	case self.Implements(reflect.TypeFor[encoding.BinaryMarshaler]()):
		return "MarshalBinary"
	}
	return ""
}

// writesItself returns the method by which a type is read that has a form of its own, or "".
func writesItself(t reflect.Type) string {
	switch self := reflect.PointerTo(t); {
	case writtenBy(t) == "":
	case self.Implements(reflect.TypeFor[cbor.Unmarshaler]()):
		return "UnmarshalCBOR"
	case self.Implements(reflect.TypeFor[encoding.BinaryUnmarshaler]()):
		return "UnmarshalBinary"
	}
	return ""
}

// inherited reports whether a type has a method from an embedded field: then the compiler has written
// those of the type and of its pointer, and nobody else.
func inherited(t reflect.Type, name string) bool {
	for _, self := range []reflect.Type{t, reflect.PointerTo(t)} {
		if m, ok := self.MethodByName(name); ok {
			if file, _ := runtime.FuncForPC(m.Func.Pointer()).FileLine(m.Func.Pointer()); file != "<autogenerated>" {
				return false
			}
		}
	}
	return true
}

// placed says what is wrong with where a Map is.
func placed(t reflect.Type, where string, above map[reflect.Type]bool) error {
	if t.NumField() > 1 {
		return fmt.Errorf("%s would lose its fields beside the replica.Map, which has no name: give it one", where)
	}
	for f := t.Field(0); f.Anonymous; f = f.Type.Field(0) {
		if f.Type.Kind() != reflect.Struct {
			return fmt.Errorf("%s embeds a pointer to a replica.Map: leave the * out", where)
		}
	}
	for parent := range above {
		if len(above) > 1 || parent.Kind() != reflect.Struct || isMap(parent) {
			return fmt.Errorf("%s is a replica.Map inside another value: "+
				"it can be the table's value, or a field of that", where)
		}
	}
	above[t] = true
	defer delete(above, t)
	return storable(reflect.New(t).Interface().(mapped).values(), where+"[]", above)
}
