package codec

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// describe shows everything that tells two values apart, such as nil from empty, the sign of a zero, and a time's zone.
func describe(v reflect.Value) string {
	var parts []string
	switch kind := v.Kind(); {
	case v.Type() == timeType:
		return fmt.Sprintf("%#v %[1]v", v.Interface())
	case kind == reflect.Pointer && !v.IsNil():
		return "&" + describe(v.Elem())
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			parts = append(parts, describe(field))
		}
	case kind == reflect.Array, kind == reflect.Slice && v.Len() > 0, kind == reflect.Map && v.Len() > 0:
		entries := map[string]string{}
		for key, element := range v.Seq2() {
			entries[describe(key)] = describe(element)
		}
		return fmt.Sprint(entries)
	case v.CanFloat():
		return fmt.Sprintf("%v/%x", v.Float(), math.Float64bits(v.Float()))
	default:
		return fmt.Sprintf("%#v", v)
	}
	return fmt.Sprint(parts)
}

// outcomeOf describes the results of a call. It has only the class of an error, whose text may name any of its faults.
func outcomeOf[T any](v T, err error) string {
	if err != nil {
		class, _, _ := strings.Cut(err.Error(), ":")
		return class
	}
	if data, ok := any(v).([]byte); ok {
		return fmt.Sprintf("%q %v", data, data == nil)
	}
	return describe(reflect.ValueOf(&v).Elem())
}

// outcomesOf calls every method that has a plan.
func outcomesOf[V any](typed *Typed[V], v V, stored, body []byte) map[string]string {
	outcomes := map[string]string{
		"Encode":           outcomeOf(typed.Encode(v)),
		"ToJSON":           outcomeOf(typed.ToJSON(v)),
		"Decode":           outcomeOf(typed.Decode(stored)),
		"DecodeAll":        outcomeOf(typed.DecodeAll(stored)),
		"AppendStoredJSON": outcomeOf(typed.AppendStoredJSON([]byte("x,"), stored)),
		"Reencode":         outcomeOf(typed.Reencode(stored, v)),
		"FromJSON":         outcomeOf(typed.FromJSON(body, nil)),
		"FromJSON over v":  outcomeOf(typed.FromJSON(body, &v)),
		"EncodeJSON":       outcomeOf(typed.EncodeJSON(body)),
		"ReplaceJSON":      outcomeOf(typed.ReplaceJSON(stored, body)),
	}
	if current, err := typed.Decode(stored); err == nil {
		outcomes["JSONCarries"] = fmt.Sprint(typed.JSONCarries(stored, &current))
	}
	return outcomes
}

// inputs returns an encoding and a JSON document, each of a value of one of the types, and often damaged.
func (g generator) inputs(c Codec, types ...reflect.Type) (stored, body []byte) {
	stored, _ = c.Marshal(g.value(pick(g, types...), 6).Addr().Interface())
	body, _ = json.Marshal(g.value(pick(g, types...), 6).Addr().Interface())
	for range pick(g, 0, 0, 1, 1, 2) {
		if c == JSON {
			stored = g.damageJSON(stored)
		} else {
			stored = g.damageCBOR(stored)
		}
	}
	for range pick(g, 0, 1, 1, 2) {
		body = g.damageJSON(body)
	}
	return stored, body
}

// checkPlans compares V with and without its plans. Other is a type that may have written the stored value.
func checkPlans[V, Other any](t *testing.T) {
	t.Helper()
	typ := reflect.TypeFor[V]()
	for _, c := range []Codec{nil, CBOR, JSON} {
		planned, err := For[V](c)
		if err != nil && c == JSON {
			continue
		}
		if planned.plan == nil && planned.jsonPlan == nil && c != JSON {
			t.Fatalf("%s has no plan", typ)
		}
		general := *planned
		general.plan, general.jsonPlan = nil, nil
		rapid.Check(t, func(t *rapid.T) {
			g := newGenerator(rapid.Uint64().Draw(t, "seed"))
			v := g.value(typ, 6).Interface().(V)
			stored, body := g.inputs(planned.codec, typ, typ, typ, reflect.TypeFor[Other]())
			want := outcomesOf(&general, v, stored, body)
			if _, ok := planned.AppendWholeJSON(nil, stored); ok && want["JSONCarries"] != "true" {
				t.Fatalf("%s: AppendWholeJSON accepts %q", planned.Name(), stored)
			}
			for name, got := range outcomesOf(planned, v, stored, body) {
				if got != want[name] {
					t.Fatalf("%s, %s of %#v, %q, %q:\ngot  %s\nwant %s",
						planned.Name(), name, v, stored, body, got, want[name])
				}
			}
		})
	}
}

type (
	audit struct {
		Created time.Time  `json:"created,omitzero"`
		Deleted *time.Time `json:"deleted,omitempty"`
	}
	account struct {
		audit
		ID      uint64           `json:"id" cbor:"1,keyasint"`
		Owner   *point           `json:"owner"`
		Timeout time.Duration    `json:"timeout,omitempty"`
		Scores  map[int8]float32 `json:"scores,omitempty"`
		Key     []byte           `json:"key"`
		cache   int              `cbor:"-"`
	}
	tree struct {
		Name     namedText
		Children []tree           `json:",omitempty"`
		ByName   map[string]*tree `json:",omitzero"`
	}
	blank struct {
		Inner struct {
			Number float64
			List   []int `json:",omitempty"`
			Hidden bool  `json:"-" cbor:"-"`
		} `json:",omitzero"`
	}
	pair[A, B any] struct {
		A A
		B B `json:",omitempty"`
	}
)

func TestPlans_AgreeWithTheGeneralPath(t *testing.T) {
	checkPlans[string, string](t)
	checkPlans[[]byte, []byte](t)
	checkPlans[float64, int](t)
	checkPlans[float32, float64](t)
	checkPlans[int8, uint64](t)
	checkPlans[time.Time, int](t)
	checkPlans[*time.Time, string](t)
	checkPlans[*[]int, []float64](t)
	checkPlans[map[string][2]byte, map[string][]byte](t)
	checkPlans[account, audit](t)
	checkPlans[audit, account](t)
	checkPlans[*tree, map[string]string](t)
	checkPlans[blank, struct{}](t)
	checkPlans[pair[float64, time.Time], pair[int, int]](t)
	checkPlans[pair[level, []string], struct{ A int }](t)
	checkPlans[[]struct{ A bool }, []pair[bool, string]](t)
}

// A Typed needs its type at compile time, so this test takes the steps of the general path itself.
func TestPlans_AgreeWithTheLibrariesForGeneratedTypes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		seed := rapid.Uint64().Draw(t, "seed")
		g := newGenerator(seed)
		typ, other := g.typ(3, nil), newGenerator(seed).typ(3, new(newGenerator(^seed)))
		for _, f := range []*format{cborFormat, jsonFormat} {
			in := inspector{format: f, shapes: map[reflect.Type]*shape{}}
			o := oracle{t, f, typ, in.inspect(typ, rootPath)}
			stored, shown := f.planOf(typ, f), jsonFormat.planOf(typ, f)
			for i := 0; i < 20 && stored != nil && in.problems == nil; i++ {
				data, body := g.inputs(f.codec, typ, typ, other)
				o.checkWrite(f, stored, g.value(typ, 6))
				if f == cborFormat {
					o.checkReadCBOR(stored, data)
				}
				if shown != nil {
					o.checkWrite(jsonFormat, shown, g.value(typ, 6))
					o.checkReadJSON(shown, stored, body)
				}
			}
		}
	})
}

// An oracle fails its test if a plan accepts what the general path does not, or has another result.
type oracle struct {
	*rapid.T
	format *format
	typ    reflect.Type
	shape  *shape
}

func (o oracle) want(isMet bool, what string, input any) {
	if o.Helper(); !isMet {
		o.Fatalf("%s, stored as %s: %s, for %q", o.typ, o.format.tag, what, input)
	}
}

func (o oracle) decode(in *format, data []byte) (v reflect.Value, known []byte) {
	target := reflect.New(o.typ)
	o.want(in.codec.Unmarshal(data, target.Interface()) == nil, "the library refuses", data)
	known = must(in.codec.Marshal(target.Interface()))
	if in == o.format {
		_, err := in.compare(o.shape, data, known)
		o.want(err == nil, "a part is converted", data)
	}
	return target.Elem(), known
}

func (o oracle) checkWrite(in *format, p *plan, v reflect.Value) (data []byte, ok bool) {
	if data, ok = p.append(nil, v, in); ok {
		want, err := in.codec.Marshal(v.Addr().Interface())
		o.want(err == nil && bytes.Equal(data, want), fmt.Sprintf("the library writes %q, %v", want, err), data)
		decoded, _ := o.decode(in, data)
		path, differs := (&comparison{format: o.format}).difference(v, decoded)
		o.want(!differs, path+" comes back changed", data)
	}
	return data, ok
}

func (o oracle) checkReadCBOR(p *plan, data []byte) {
	var r cborReader
	if got := reflect.New(o.typ).Elem(); r.readAll(p, data, got) {
		want, known := o.decode(cborFormat, data)
		o.want(describe(got) == describe(want), "the library reads another value", data)
		o.want(r.lacksFields != bytes.Equal(data, known), "lacksFields is wrong", data)
	}
}

func (o oracle) checkReadJSON(shown, stored *plan, body []byte) {
	got, want := reflect.New(o.typ).Elem(), reflect.New(o.typ)
	if !shown.readJSON(body, got) {
		return
	}
	o.want(unmarshalKnown(body, want.Interface()) == nil, "the library refuses", body)
	o.want(describe(got) == describe(want.Elem()), "the library reads another value", body)
	if data, ok := o.checkWrite(o.format, stored, got); ok {
		decoded, _ := o.decode(o.format, data)
		err := checkShown(jsonFormat.shapeOf(o.typ), body, must(json.Marshal(decoded.Addr().Interface())))
		o.want(err == nil, fmt.Sprint(err), body)
	}
}

type (
	roomMember struct {
		Role   string  `json:"role"`
		Score  int     `json:"score"`
		Weight float64 `json:"weight"`
	}
	room struct {
		Name    string                `json:"name"`
		Updated time.Time             `json:"updated"`
		Tags    []string              `json:"tags"`
		Members map[string]roomMember `json:"members"`
	}
)

func roomOf(members int) room {
	r := room{"room", time.Unix(1.8e9, 0).UTC(), []string{"eu", "ranked"}, map[string]roomMember{}}
	for i := range members {
		r.Members[fmt.Sprint("user-", i)] = roomMember{"reviewer", i * 7, float64(i) + 0.5}
	}
	return r
}

func wantPlanned[V any](t *testing.T, v V) {
	t.Helper()
	for _, c := range []Codec{CBOR, JSON} {
		typed, err := For[V](c)
		if err != nil && c == JSON {
			continue
		}
		stored, isEncoded := typed.encodeByPlan(&v)
		_, _, isParsed := typed.parseByPlan(must(json.MarshalIndent(v, "", " ")))
		if isCarried := typed.carriesByPlan(stored); !isEncoded || !isParsed || !isCarried {
			t.Errorf("%T in %s: encoded %v, parsed %v, carried %v", v, c.Name(), isEncoded, isParsed, isCarried)
		}
	}
}

func TestPlans_AcceptCommonValues(t *testing.T) {
	now := time.Unix(1.8e9, 1)
	wantPlanned(t, roomOf(30))
	wantPlanned(t, account{})
	wantPlanned(t, account{audit{now, &now}, 1 << 63, &point{}, time.Hour, map[int8]float32{-1: 0.1}, []byte{1}, 1})
	wantPlanned(t, &tree{Name: "<é\n>", Children: []tree{{}}, ByName: map[string]*tree{"a": nil, "b": {}}})
	wantPlanned(t, pair[[4]byte, float64]{B: math.Pi})
}

func TestPlans_ReserveNoMemoryForFalseLengths(t *testing.T) {
	type lists []lists
	data := append(bytes.Repeat([]byte{0x98, 100}, 50), make([]byte, 100)...) // Each list claims 100 elements.
	typed := mustFor[lists](t, nil)
	if allocations := testing.AllocsPerRun(1, func() { typed.decodeByPlan(data, false) }); allocations > 10 {
		t.Errorf("%v allocations for %d bytes", allocations, len(data))
	}
}

func BenchmarkRoom(b *testing.B) {
	typed, v := mustFor[room](b, nil), roomOf(200)
	stored, body := must(typed.Encode(v)), must(typed.ToJSON(v))
	for name, call := range map[string]func(){
		"Encode":           func() { must(typed.Encode(v)) },
		"Decode":           func() { must(typed.Decode(stored)) },
		"AppendStoredJSON": func() { must(typed.AppendStoredJSON(nil, stored)) },
		"ReplaceJSON":      func() { must(typed.ReplaceJSON(stored, body)) },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				call()
			}
		})
	}
}
