package codec

import (
	"cmp"
	"encoding"
	jsonv2 "encoding/json/v2"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// The general path verifies a conversion with further conversions, because the libraries accept much that loses data.
// A plan converts the values of one type in a single pass, and accepts only what is known to be exact.
//
// Invariant: a plan either declines, or has the result of the general path. It never refuses anything itself, so the
// general path alone decides what is an error, and words it.

// A plan describes how one format encodes a type. The plan of a recursive type has a cycle.
type plan struct {
	class     class
	typ       reflect.Type
	key, elem *plan       // of a map, a list or a pointer
	fields    []planField // of a struct, in the order of the encoding
	// lastLength is that of the last map that was read from JSON, which does not announce it. The next is often alike.
	lastLength atomic.Int64
}

// A class has the types that a plan treats alike.
type class uint8

const (
	classBool class = iota
	classInt
	classUint
	classFloat
	classString // the last scalar
	classTime
	classBytes // a slice of bytes, and in CBOR also an array of them
	classList
	classMap
	classStruct
	classPointer
)

type planField struct {
	*plan
	index []int
	name  string
	// label precedes the value: the key in CBOR, and the quoted name with a colon in JSON.
	label                 string
	omitsEmpty, omitsZero bool
}

const (
	// maxPlanDepth is the nesting at which a plan declines. It is far below the limits of the general path.
	maxPlanDepth = 200
	// maxPlanFields is the most fields that a struct with a plan has.
	maxPlanFields = 256
)

// plainName matches the names of fields that both libraries take literally.
var plainName = regexp.MustCompile(`^[\pL\d_$@][\pL\d_$@.:/-]*$`)

// otherJSONMethods are the interfaces that encoding/json calls besides jsonFormat.marshalers.
var otherJSONMethods = []reflect.Type{
	reflect.TypeFor[jsonv2.MarshalerTo](), reflect.TypeFor[jsonv2.UnmarshalerFrom](),
	reflect.TypeFor[encoding.TextAppender](),
}

// A planner compiles the plan of one type.
type planner struct {
	*format
	// stored is the format of the table. A struct has a plan only if both formats have the same fields.
	stored *format
	plans  map[reflect.Type]*plan
}

// planOf returns the plan for t, or nil if any part of t needs the general path.
func (f *format) planOf(t reflect.Type, stored *format) *plan {
	return planner{f, stored, map[reflect.Type]*plan{}}.plan(t)
}

func (pl planner) plan(t reflect.Type) *plan {
	if p := pl.plans[t]; p != nil {
		return p
	}
	p := &plan{typ: t}
	pl.plans[t] = p
	if !pl.fill(p, t) {
		return nil
	}
	return p
}

func (pl planner) fill(p *plan, t reflect.Type) (ok bool) {
	switch zero, kind := reflect.Zero(t), t.Kind(); {
	case t == timeType:
		p.class = classTime
	case pl.hasMethods(t):
		return false
	case kind == reflect.Bool:
		p.class = classBool
	case zero.CanInt():
		p.class = classInt
	case zero.CanUint():
		p.class = classUint
	case zero.CanFloat():
		p.class = classFloat
	case kind == reflect.String:
		p.class = classString
	case kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8,
		kind == reflect.Array && t.Elem().Kind() == reflect.Uint8 && pl.format == cborFormat:
		p.class = classBytes
		return t.Elem() == reflect.TypeFor[byte]()
	case kind == reflect.Slice, kind == reflect.Array:
		p.class, p.elem = classList, pl.plan(t.Elem())
		return p.elem != nil
	case kind == reflect.Pointer:
		p.class = classPointer
		p.elem = pl.plan(t.Elem())
		return p.elem != nil
	case kind == reflect.Map:
		p.class = classMap
		p.key, p.elem = pl.plan(t.Key()), pl.plan(t.Elem())
		return p.key != nil && p.elem != nil && slices.Contains([]class{classInt, classUint, classString}, p.key.class)
	case kind == reflect.Struct:
		p.class = classStruct
		ok = pl.addFields(p, t, nil)
		if pl.format == cborFormat {
			slices.SortFunc(p.fields, func(a, b planField) int { return strings.Compare(a.label, b.label) })
		}
		return ok && len(p.fields) <= maxPlanFields
	default:
		return false
	}
	return true
}

// hasMethods reports whether the library may let t encode or decode itself.
func (pl planner) hasMethods(t reflect.Type) bool {
	return pl.isOpaque(t) || pl.decodesItself(t) ||
		(pl.format == jsonFormat && slices.ContainsFunc(otherJSONMethods, reflect.PointerTo(t).Implements))
}

// addFields adds the fields of t, which is the struct of p or is embedded in it at the index outer.
func (pl planner) addFields(p *plan, t reflect.Type, outer []int) (ok bool) {
	if options, _ := t.FieldByName("_"); options.Tag != "" {
		return false
	}
	for f := range t.Fields() {
		name, options := pl.parseTag(f)
		index := append(slices.Clip(outer), f.Index[0])
		isSkipped := pl.skips(f) || (!f.IsExported() && !f.Anonymous)
		switch {
		case isSkipped != pl.stored.skips(f):
			return false
		case isSkipped:
		case f.Anonymous && name == "" && indirect(f.Type).Kind() == reflect.Struct:
			if f.Type.Kind() == reflect.Pointer || options != "" || pl.hasMethods(f.Type) ||
				!pl.addFields(p, f.Type, index) {
				return false
			}
		case !f.IsExported() || !pl.addField(p, f.Type, planField{index: index, name: cmp.Or(name, f.Name)}, options):
			return false
		}
	}
	return true
}

func (pl planner) addField(p *plan, t reflect.Type, f planField, options string) (ok bool) {
	for option := range strings.SplitSeq(options, ",") {
		switch {
		case option == "omitempty":
			f.omitsEmpty = true
		case option == "omitzero":
			f.omitsZero = true
		case option == "", pl.format == cborFormat && option == "string": // Only JSON has that option.
		case pl.format == cborFormat && option == "keyasint":
			if _, err := strconv.Atoi(f.name); err != nil {
				return false
			}
		default:
			return false
		}
	}
	f.plan, f.label = pl.plan(t), string(pl.fieldKey(f.name, options))
	if pl.format == jsonFormat {
		f.label = `"` + f.name + `":`
	}
	hasIsZero := reflect.PointerTo(indirect(t)).Implements(reflect.TypeFor[interface{ IsZero() bool }]())
	isRepeated := slices.ContainsFunc(p.fields, func(other planField) bool { return other.label == f.label })
	p.fields = append(p.fields, f)
	return f.plan != nil && plainName.MatchString(f.name) && !isRepeated &&
		!(f.omitsZero && hasIsZero && indirect(t) != timeType)
}

// in returns the field of the struct v.
func (f *planField) in(v reflect.Value) reflect.Value {
	for _, i := range f.index {
		v = v.Field(i)
	}
	return v
}

// omits reports whether the format leaves out the field, whose value is v. ok is false if v would then be lost.
func (f *planField) omits(v reflect.Value, in *format) (omits, ok bool) {
	switch {
	case f.omitsEmpty && f.isEmpty(v, in):
		return true, true
	case !f.omitsZero:
		return false, true
	case f.class == classTime:
		_, offset := timeAt(v).Zone()
		return timeAt(v).IsZero(), !timeAt(v).IsZero() || offset == 0
	case f.class == classPointer && f.elem.class == classTime && !v.IsNil():
		return false, !timeAt(v.Elem()).IsZero()
	}
	return v.IsZero(), v.IsZero() || f.isNullable() || !f.isBlank(v)
}

// isBlank reports whether v may come back as the zero value, as a struct does that has only skipped fields set.
func (p *plan) isBlank(v reflect.Value) bool {
	switch {
	case p.class == classTime:
		return timeAt(v).IsZero()
	case p.class == classStruct:
		return !slices.ContainsFunc(p.fields, func(f planField) bool { return !f.isBlank(f.in(v)) })
	case p.class == classList && !p.isNullable():
		for _, element := range v.Seq2() {
			if !p.elem.isBlank(element) {
				return false
			}
		}
		return true
	}
	return v.IsZero() || p.isEmpty(v, cborFormat)
}

// isEmpty reports whether omitempty leaves out v.
func (p *plan) isEmpty(v reflect.Value, in *format) bool {
	switch p.class {
	case classTime:
		return false
	case classBytes, classList, classMap:
		return v.Len() == 0
	case classStruct:
		return in == cborFormat && !slices.ContainsFunc(p.fields, func(f planField) bool {
			return !f.omitsEmpty || !f.isEmpty(f.in(v), in)
		})
	}
	return v.IsZero()
}

// isNullable reports whether the zero value of the type is nil.
func (p *plan) isNullable() bool {
	return p.class > classTime && p.class != classStruct && p.typ.Kind() != reflect.Array
}

// timeAt returns the address of a time. Every value that a plan visits has an address.
func timeAt(v reflect.Value) *time.Time { return v.Addr().Interface().(*time.Time) }

// appendTime appends t in the form of RFC 3339. It reports false unless that preserves t.
func appendTime(b []byte, t *time.Time) (_ []byte, ok bool) {
	b, err := t.AppendText(b)
	_, offset := t.Zone()
	return b, err == nil && offset%60 == 0
}
