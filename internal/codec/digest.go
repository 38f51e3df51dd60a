package codec

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/big"
	"reflect"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"
)

// Digest returns a hash of the value that data encodes. Unlike a hash of data, it is the same for all encodings of
// one value, in every process. For example, encoding/gob writes the entries of a map in random order, and numbers
// its types in the order of their first use. Digest is not a cryptographic hash.
//
// It hashes data itself if the type has only one encoding for each value, or if the decoded value has a cycle.
func (t *Typed[V]) Digest(data []byte) uint64 {
	if t.encodingVaries {
		if v, err := t.Decode(data); err == nil {
			d := digester{references: make(map[visit]*uint64)}
			if sum := d.sum(reflect.ValueOf(&v).Elem()); !d.hasCycle {
				return sum
			}
		}
	}
	return xxhash.Sum64(data)
}

// containsMap reports whether a value of t can lead to a map. Go iterates over a map in random order, so a marshaler
// of such a type may encode one value in several ways. seen has the types that need no further look.
func containsMap(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Map:
		return true
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return containsMap(t.Elem(), seen)
	case reflect.Struct:
		for field := range t.Fields() {
			if containsMap(field.Type, seen) {
				return true
			}
		}
	}
	return false
}

// A digester hashes one decoded value, including its unexported fields.
type digester struct {
	// references has the hash of each pointer, map and slice, so that shared parts are hashed once. An entry is nil
	// while the digester is inside that reference.
	references map[visit]*uint64
	hasCycle   bool
}

func (d *digester) sum(v reflect.Value) uint64 {
	key := visit{typ: v.Type()}
	switch v.Kind() {
	case reflect.Slice:
		key.length = v.Len()
	case reflect.Pointer, reflect.Map:
	default:
		return d.sumContent(v)
	}
	key.a = v.Pointer()
	sum, seen := d.references[key]
	if !seen {
		d.references[key] = nil
		sum = new(d.sumContent(v))
		d.references[key] = sum
	}
	if sum == nil {
		d.hasCycle = true
		return 0
	}
	return *sum
}

func (d *digester) sumContent(v reflect.Value) (sum uint64) {
	if content, ok := opaqueContent(v); ok {
		return xxhash.Sum64(content)
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			sum = hashPair(xxhash.Sum64String(v.Elem().Type().String()), d.sum(v.Elem()))
		}
	case reflect.Struct:
		// Zero fields add nothing, so a program with an additional field agrees with an older one.
		for field, value := range v.Fields() {
			if !value.IsZero() {
				sum += hashPair(xxhash.Sum64String(field.Name), d.sum(value))
			}
		}
	case reflect.Map:
		for key, element := range v.Seq2() {
			sum += hashPair(d.sum(key), d.sum(element)) // A sum does not depend on the order.
		}
	case reflect.Slice, reflect.Array:
		for _, element := range v.Seq2() {
			sum = hashPair(sum, d.sum(element))
		}
	case reflect.String:
		sum = xxhash.Sum64String(v.String())
	case reflect.Float32, reflect.Float64:
		sum = math.Float64bits(v.Float())
	case reflect.Func, reflect.Chan, reflect.UnsafePointer: // An address differs between processes.
	default:
		sum = xxhash.Sum64(fmt.Append(nil, withoutMethods(v)))
	}
	return sum
}

// withoutMethods returns a boolean, an integer or a complex number as a value of a predeclared type.
func withoutMethods(v reflect.Value) any {
	switch {
	case v.CanInt():
		return v.Int()
	case v.CanUint():
		return v.Uint()
	case v.CanComplex():
		return v.Complex()
	}
	return v.Bool()
}

// opaqueContent returns the bytes that define a value which the digester must not, or need not, take apart.
func opaqueContent(v reflect.Value) (content []byte, ok bool) {
	switch t := v.Type(); {
	case t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8:
		return v.Bytes(), true
	case t == locationType: // Its fields depend on the process, and on when it has loaded the zone.
		return nil, true
	case !v.CanInterface():
		return nil, false
	case t == timeType:
		return v.Interface().(time.Time).AppendFormat(nil, time.RFC3339Nano), true
	case t == bigIntType:
		return new(v.Interface().(big.Int)).Append(nil, 16), true
	case t.Kind() == reflect.Pointer && t.Implements(messageType):
		content, err := protoEncoder.Marshal(v.Interface().(proto.Message))
		return content, err == nil
	}
	return nil, false
}

var locationType = reflect.TypeFor[*time.Location]()

func hashPair(a, b uint64) uint64 {
	var pair [16]byte
	binary.BigEndian.PutUint64(pair[:8], a)
	binary.BigEndian.PutUint64(pair[8:], b)
	return xxhash.Sum64(pair[:])
}
