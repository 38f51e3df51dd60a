package codec

import (
	"bytes"
	"encoding/gob"
	"encoding/json"
	"maps"
	"math/big"
	"net/netip"
	"slices"
	"testing"
	"time"
)

// mapOrderCodec writes the entries of a map in random order.
type mapOrderCodec struct{}

func (mapOrderCodec) Name() string { return "gob" }

func (mapOrderCodec) Marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(v)
	return b.Bytes(), err
}

func (mapOrderCodec) Unmarshal(data []byte, v any) error {
	return gob.NewDecoder(bytes.NewReader(data)).Decode(v)
}

// nameSet encodes itself as a list in random order.
type nameSet struct{ names map[string]bool }

func newNameSet(names ...string) nameSet {
	set := nameSet{names: make(map[string]bool)}
	for _, name := range names {
		set.names[name] = true
	}
	return set
}

func (s nameSet) MarshalText() ([]byte, error) {
	return json.Marshal(slices.Collect(maps.Keys(s.names)))
}

func (s *nameSet) UnmarshalText(data []byte) error {
	var names []string
	err := json.Unmarshal(data, &names)
	*s = newNameSet(names...)
	return err
}

func (s nameSet) MarshalBinary() ([]byte, error)     { return s.MarshalText() }
func (s *nameSet) UnmarshalBinary(data []byte) error { return s.UnmarshalText(data) }

// checkDigests checks that each value has one digest, and that no two values have the same.
func checkDigests[V any](t *testing.T, c Codec, values ...V) {
	t.Helper()
	typed := mustFor[V](t, c)
	owners := make(map[uint64]int)
	for i, value := range values {
		for range 20 {
			owners[typed.Digest(must(typed.Encode(value)))] = i
		}
		if len(owners) != i+1 {
			t.Fatalf("%s: after %+v, %d values have %d digests", c.Name(), value, i+1, len(owners))
		}
	}
}

func TestDigest_DependsOnlyOnTheValue(t *testing.T) {
	type order struct {
		Counts map[string]int
		Notes  []string
		At     time.Time
		Total  *big.Int
		Hosts  map[int]netip.Addr
		Price  float64
		Paid   bool
		Blob   []byte
	}
	counts := map[string]int{"tea": 1, "milk": 2, "rice": 3}
	hosts := map[int]netip.Addr{1: netip.MustParseAddr("10.0.0.1"), 2: netip.MustParseAddr("10.0.0.2")}
	at := time.Unix(1000, 0).UTC()
	for _, c := range []Codec{mapOrderCodec{}, CBOR, JSON} {
		checkDigests(t, c,
			order{}, order{Counts: counts}, order{Counts: map[string]int{"tea": 2, "milk": 1, "rice": 3}},
			order{Counts: map[string]int{"tea": 0}}, order{Notes: []string{"a", "b"}}, order{Notes: []string{"b", "a"}},
			order{Notes: []string{""}}, order{Notes: []string{"", ""}}, order{At: at}, order{At: at.Add(1)},
			order{At: at.In(time.FixedZone("", 3600))}, order{Total: big.NewInt(1)}, order{Total: big.NewInt(-1)},
			order{Hosts: hosts}, order{Price: 0.5}, order{Paid: true}, order{Blob: []byte{1}}, order{Blob: []byte{2}},
		)
		type team struct{ Members nameSet }
		checkDigests(t, c, team{newNameSet("a", "b", "c")}, team{newNameSet("a", "b", "d")}, team{newNameSet("a")})
	}
}

// selfIndex has a map that refers back to it.
type selfIndex struct{ byName map[string]*selfIndex }

func (s *selfIndex) MarshalText() ([]byte, error) {
	return []byte(slices.Collect(maps.Keys(s.byName))[0]), nil
}

func (s *selfIndex) UnmarshalText(name []byte) error {
	s.byName = map[string]*selfIndex{string(name): s}
	return nil
}

func TestDigest_EndsOnACycle(t *testing.T) {
	var a, b selfIndex
	_, _ = a.UnmarshalText([]byte("a")), b.UnmarshalText([]byte("b"))
	checkDigests(t, JSON, &a, &b)
}
