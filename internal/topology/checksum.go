package topology

import (
	"cmp"
	"encoding/binary"
	"reflect"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// Checksum returns a hash of what a Raft snapshot stores of t. It takes time in proportion to the size of t.
//
// Nodes of different releases compare the result, so it must never change for a given topology. It therefore depends
// only on the JSON names and the values of the fields that are not empty. A release may add a field that stays empty
// at the older cluster versions, reorder fields, or use nil for an empty slice.
//
// It omits Node.Since, which has the tag `checksum:"-"`, because two survivors of a recovery each take it from their
// own clock. No rule of fsm.Apply may depend on such a field.
func (t *Topology) Checksum() uint64 { return hasher{}.hashValue(reflect.ValueOf(t)) }

// hashValue returns 0 for an empty value. It hashes each part with its name, key or index, and adds up the results.
func (h hasher) hashValue(v reflect.Value) (sum uint64) {
	switch kind := v.Kind(); {
	case v.IsZero(), kind == reflect.Slice && v.Len() == 0:
	case kind == reflect.Bool:
		return 1
	case v.CanInt():
		return uint64(v.Int()) //#nosec G115 -- only the bits matter
	case v.CanUint():
		return v.Uint()
	case kind == reflect.String:
		return xxhash.Sum64String(v.String())
	case kind == reflect.Pointer:
		return hashPair(1, h.hashValue(v.Elem()))
	case kind == reflect.Struct:
		for _, field := range h.fieldsOf(v.Type()) {
			if hash := h.hashValue(v.Field(field.index)); field.isEmbedded {
				sum += hash // JSON lists its fields among the others.
			} else if hash != 0 {
				sum += hashPair(field.name, hash)
			}
		}
	case kind == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		return xxhash.Sum64(v.Bytes())
	default: // A test rejects a field of any kind that is left, other than a slice or a map.
		for key, value := range v.Seq2() {
			sum += hashPair(h.hashValue(key), h.hashValue(value))
		}
	}
	return sum
}

// hashedField is a field of a struct that counts for the checksum. name is the hash of its JSON name.
type hashedField struct {
	index      int
	name       uint64
	isEmbedded bool
}

// A hasher remembers the fields of each struct, because reading the tags takes longer than hashing the values.
type hasher map[reflect.Type][]hashedField

func (h hasher) fieldsOf(t reflect.Type) []hashedField {
	if known, ok := h[t]; ok {
		return known
	}
	var fields []hashedField
	for f := range t.Fields() {
		if f.Anonymous || (f.IsExported() && f.Tag.Get("checksum") != "-") {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			fields = append(fields, hashedField{f.Index[0], xxhash.Sum64String(cmp.Or(name, f.Name)), f.Anonymous})
		}
	}
	h[t] = fields
	return fields
}

func hashPair(a, b uint64) uint64 {
	return xxhash.Sum64(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(make([]byte, 0, 16), a), b))
}

// Checksums has the checksums of some topologies of one node, by the index of the Raft entry after which it had them.
// That need not be Topology.Version, because the nodes may disagree on whether the entry has changed anything.
type Checksums map[uint64]uint64
