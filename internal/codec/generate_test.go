package codec

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A generator makes types, values and damaged encodings. It prefers the edge cases.
type generator struct{ *rand.Rand }

func newGenerator(seed uint64) generator { return generator{rand.New(rand.NewPCG(seed, 0))} }

func pick[T any](g generator, choices ...T) T { return choices[g.IntN(len(choices))] }

type (
	namedText  string
	namedBytes []byte
	namedByte  uint8
	namedFloat float32
	// level encodes itself only in JSON.
	level int8
	// zeroIfOdd has its own rule for omitzero.
	zeroIfOdd int
)

func (l level) MarshalText() ([]byte, error) { return fmt.Append(nil, "L", int(l)), nil }

func (l *level) UnmarshalText(text []byte) error {
	_, err := fmt.Sscanf(string(text), "L%d", (*int8)(l))
	return err
}

func (z zeroIfOdd) IsZero() bool { return z%2 == 1 }

func typesOf(values ...any) (types []reflect.Type) {
	for _, v := range values {
		types = append(types, reflect.TypeOf(v))
	}
	return types
}

var (
	keyTypes  = typesOf("", "", namedText(""), 0, int8(0), uint16(0), uint64(0), time.Second)
	leafTypes = append(typesOf(false, int16(0), int32(0), int64(0), uint(0), uint8(0), uint32(0), float32(0), 0.0, 0.0,
		namedFloat(0), time.Time{}, time.Time{}, []byte{}, namedBytes{}, [2]byte{}), keyTypes...)
	rareTypes = append(typesOf(level(0), zeroIfOdd(0), namedByte(0), json.Number(""), json.RawMessage{}, netip.Addr{},
		[0]int{}, struct{}{}), reflect.TypeFor[any]())
)

// typ returns a type. Generators with one seed return similar types if only one of them has a generator of changes.
func (g generator) typ(depth int, changes *generator) reflect.Type {
	switch kind := g.IntN(12); {
	case depth > 0 && kind == 0:
		return reflect.PointerTo(indirect(g.typ(depth-1, changes)))
	case depth > 0 && kind == 1:
		return reflect.SliceOf(g.typ(depth-1, changes))
	case depth > 0 && kind == 2:
		return reflect.ArrayOf(1+g.IntN(2), g.typ(depth-1, changes))
	case depth > 0 && kind == 3:
		return reflect.MapOf(pick(g, keyTypes...), g.typ(depth-1, changes))
	case depth > 0 && kind < 5+depth*2:
		return g.structType(depth-1, changes)
	}
	leaf := pick(g, leafTypes...)
	if g.IntN(25) == 0 {
		leaf = pick(g, rareTypes...)
	}
	if changes != nil && changes.IntN(6) == 0 {
		return pick(*changes, leafTypes...)
	}
	return leaf
}

func (g generator) structType(depth int, changes *generator) reflect.Type {
	var fields []reflect.StructField
	for _, i := range g.Perm(6)[:1+g.IntN(4)] {
		name := []string{"A", "Bb", "BB", "Long_name_with_24_bytes_", "É", "Z"}[i]
		option := func() string { return pick(g, "", "", ",omitempty", ",omitzero", ",omitempty,omitzero") }
		tag := pick(g, "", "", `json:"`+option()+`"`, fmt.Sprintf(`json:"n%d%s"`, i, option()), `json:"-" cbor:"-"`,
			fmt.Sprintf(`json:"%s" cbor:"c-%d%s"`, option(), i, option()),
			fmt.Sprintf(`cbor:"%d,keyasint%s"`, i*20-30, option()))
		if g.IntN(25) == 0 {
			tag = pick(g, `cbor:"-"`, `json:"-" cbor:"x"`, `json:",string"`, `json:"a b"`, `json:"<"`, `json:"-,"`,
				`json:"A"`, `json:"$a.b"`, `json:"1"`, `json:",inline"`, `cbor:"01,keyasint"`)
		}
		field := reflect.StructField{Name: name, Type: g.typ(depth, changes), Tag: reflect.StructTag(tag)}
		if changes == nil || changes.IntN(8) > 0 {
			fields = append(fields, field)
		}
	}
	return reflect.StructOf(fields)
}

// fill sets the zero value v to a random one.
func (g generator) fill(v reflect.Value, depth int) {
	if !v.CanSet() && v.Kind() != reflect.Struct || depth == 0 || g.IntN(6) == 0 {
		return
	}
	bits := pick(g, g.Uint64(), g.Uint64()>>g.IntN(64), 1<<g.IntN(64)-g.Uint64N(2), 23+g.Uint64N(2))
	switch kind := v.Kind(); {
	case v.Type() == timeType:
		v.Set(reflect.ValueOf(g.time()))
	case v.Type() == reflect.TypeFor[netip.Addr]():
		v.Set(reflect.ValueOf(netip.AddrFrom4([4]byte{127, 0, 0, byte(bits)})))
	case kind == reflect.Interface:
		v.Set(reflect.ValueOf(pick[any](g, "a", int64(1), 1, 1.5, map[string]any{"a": nil}, []any{true})))
	case kind == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(int64(pick(g, bits, ^bits)))
	case v.CanUint():
		v.SetUint(bits)
	case v.CanFloat() && g.IntN(12) == 0:
		v.SetFloat(pick(g, math.NaN(), math.Inf(1), math.Inf(-1), 0.1, math.MaxFloat32, 5e-324, 1e21, 1e-6, 1e-7))
	case v.CanFloat():
		v.SetFloat(pick(g, math.Copysign(0, -1), math.Float64frombits(bits), float64(bits), float64(int8(bits))/8))
	case kind == reflect.String:
		v.SetString(g.text())
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		g.fill(v.Elem(), depth-1)
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			g.fill(field, depth-1)
		}
	case kind == reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		for range g.IntN(4) {
			v.SetMapIndex(g.value(v.Type().Key(), 1), g.value(v.Type().Elem(), depth-1))
		}
	default:
		if length := g.IntN(4); kind == reflect.Slice {
			v.Set(reflect.MakeSlice(v.Type(), length, length))
		}
		for i := range v.Len() {
			g.fill(v.Index(i), depth-1)
		}
	}
}

func (g generator) value(t reflect.Type, depth int) reflect.Value {
	v := reflect.New(t).Elem()
	g.fill(v, depth)
	return v
}

func (g generator) text() (text string) {
	for range 1 + g.IntN(2) {
		text += pick(g, "a", "b", "A", "1", "a text with 22 letters",
			"<", `"`, `\`, "\n", "\x7f", "\u2028", "\ufffd", "😀")
	}
	if g.IntN(20) == 0 {
		return pick(g, "\xff", "\xed\xa0\x80", "2027-01-01T00:00:00Z")
	}
	return text
}

func (g generator) time() time.Time {
	t := time.Unix(g.Int64N(4e9), pick(g, 0, 5e8, g.Int64N(1e9)))
	if g.IntN(6) == 0 {
		t = pick(g, time.Time{}, time.Time{}, time.Time{}.Add(-1), t.AddDate(9000, 0, 0), t.AddDate(-3000, 0, 0))
	}
	if g.IntN(10) == 0 {
		return t.In(time.FixedZone("odd", pick(g, 1, -59, 3601, 24*3600, -23*3600, 100*3600)))
	}
	return t.In(pick(g, time.UTC, time.Local, time.FixedZone("", 0), time.FixedZone("east", 5400)))
}

// damageCBOR returns a copy of data with one change.
func (g generator) damageCBOR(data []byte) []byte {
	start := g.IntN(len(data) + 1)
	end := min(len(data), start+pick(g, 0, 1, 1, 1, 2, 3, 5, 9))
	patch := pick(g, "", "\x00", "\x01", "\x18\x01", "\x20", "\x40", "\x60", "\x80", "\xa0", "\xf4", "\xf6", "\xf7",
		"\xf9\x00\x00", "\xf9\x7e\x01", "\xfa\x3f\xc0\x00\x00", "\xfb\x3f\xb9\x99\x99\x99\x99\x99\x9a", "\x9f\xff",
		"\xc1\x01", "\xd9\xd9\xf7", "\x3b\x80\x00\x00\x00\x00\x00\x00\x00", "\x740001-01-01T00:00:00Z", "a", "b")
	if end > start && g.IntN(2) == 0 {
		c := data[start]
		patch, end = string([]byte{pick(g, c+1, c-1, c^0x20, byte(g.Uint32()))}), start+1
	}
	return slices.Concat(data[:start], []byte(patch), data[end:])
}

var (
	jsonToken  = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|[-+.\w]+|\[]|{}|.`)
	jsonValues = strings.Fields(`null null true 0 -0 -0.0 1 -1 01 1. .5 +1 1.0 1e2 1E+2 1e 0.1 0.10 1e-400 1e400 128 256
		-129 16777217 0.1234567 9007199254740993 19.989999999999998 0.10000000149011612 18446744073709551615
		18446744073709551616 -9223372036854775809 999999999999999 "" "a" "A" "1" "01" "+1" "-0" "\u0041" "\ud83d"
		"\ud83d\ude00" "\x" "\/" "AP8=" "AP9=" "AP8" "AP\n8=" "\u0041P8=" [] {} [0] [0,0,0] [null] {"A":0} {"a":1,"a":1}
		"2027-01-01T00:00:00.000Z" "2027-01-01T00:00:00.1234567891Z" "2027-01-01T1:00:00,5+00:00" "2027-01-01t00:00:00z"
		"2027-01-01T00:00:00+24:00" "2027-01-01T00:00:00-00:60" "0001-01-01T00:00:00Z" "0001-01-01T01:00:00+01:00"
		"2027-01-01T00:00:00\u005a" "2027-02-30T00:00:00Z" ` + "\"\xff\" \"\x01\" \ufeff")
)

// damageJSON returns a copy of data with one change, which usually leaves it valid JSON.
func (g generator) damageJSON(data []byte) []byte {
	tokens := jsonToken.FindAll(data, -1)
	if len(tokens) == 0 {
		return data
	}
	i := g.IntN(len(tokens))
	for i > 0 && len(tokens[i]) == 1 && bytes.ContainsAny(tokens[i], "{}[],:") && g.IntN(8) > 0 {
		i--
	}
	member := bytes.Join(tokens[i:min(i+3, len(tokens))], nil)
	switch g.IntN(10) {
	case 0:
		return bytes.Join(tokens, []byte(pick(g, " ", "\r\n\t", "\v")))
	case 1:
		tokens[i] = pick(g, bytes.ToLower, bytes.ToUpper)(tokens[i])
	case 2:
		tokens[i] = slices.Concat(pick(g, member, member, []byte(`"other":0`)), []byte(","), tokens[i])
	case 3:
		tokens = slices.Delete(tokens, i, min(i+pick(g, 1, 2, 4, 4), len(tokens)))
	case 4:
		tokens[i] = slices.Concat(tokens[i], []byte(pick(g, ",", "0", "1", "e1", ".0", "]", "}")))
	default:
		tokens[i] = []byte(pick(g, jsonValues...))
	}
	return bytes.Join(tokens, nil)
}
