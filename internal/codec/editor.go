package codec

import (
	"bytes"
	"errors"
	"reflect"

	"google.golang.org/protobuf/proto"
)

var errUnknownFields = errors.New("the write would drop fields that this program does not know: " +
	"upgrade the program, or replace the whole value with Set once no node declares them")

// An Editor decodes and encodes the successive states of one value, and reuses the work of each step in the next.
//
// Suppose that three calls each add a player to a room. The first decodes the stored room, and encodes a new one. The
// second then asks for the value of those new bytes, which the editor still has. If the second fails halfway, it has
// changed only its own copy, so the third does not notice.
//
// Invariant: each method returns what the method of Typed with the same name would. Only the cost differs.
// An Editor is not safe for concurrent use.
type Editor[V any] struct {
	typed *Typed[V]
	// base describes the bytes of the last successful Decode, if hasBase is true.
	base    base
	hasBase bool
	// last is the result of the last successful Encode or Reencode, or of a repeated Decode.
	last encoded[V]
}

// base is what Reencode must know about a stored value. It is taken before the program changes the decoded value.
type base struct {
	stored []byte
	// known is the encoding of the part of stored that V holds. knownErr is set if a custom codec cannot produce it.
	known    []byte
	knownErr error
	// message is a copy of a protobuf message that has unknown fields, or nil.
	message proto.Message
}

// encoded is a stored form with its value.
type encoded[V any] struct {
	data []byte
	// known is as in the result of Typed.decode.
	known  []byte
	value  V
	origin origin
}

// origin says where encoded.value comes from, and thus how Editor.Decode may use it.
type origin uint8

const (
	// originNone means that there is no value.
	originNone origin = iota
	// originProgram is usually the value that the program has passed. It may share memory with anything, such as a
	// package-level map, so Decode only returns copies of it.
	originProgram
	// originDecoder is a value that was read back from the data. Nothing else refers to it, so Decode gives it away.
	originDecoder
)

// NewEditor returns an editor that remembers nothing yet. The editor retains the arguments and the encoded results of
// its methods, so the caller must not modify those until its last call.
func (t *Typed[V]) NewEditor() *Editor[V] { return &Editor[V]{typed: t} }

// Decode is Typed.Decode. The caller owns the result.
func (e *Editor[V]) Decode(stored []byte) (_ V, err error) {
	defer classify(&err, ErrTypeMismatch)
	v, ok := e.recall(stored)
	known := e.last.known
	if !ok {
		if v, known, err = e.typed.decode(stored); err != nil {
			return v, err
		}
		// The previous call has failed without encoding anything, and the next ones may too, as when a room is full.
		if e.typed.copier != nil && e.isBase(stored) {
			if copied, ok := e.typed.copyOf(v); ok {
				e.last = encoded[V]{data: stored, known: known, value: copied, origin: originProgram}
			}
		}
	}
	if !e.isBase(stored) {
		e.base = e.typed.newBase(stored, known, v)
		e.hasBase = true
	}
	return v, nil
}

// Encode is Typed.Encode.
func (e *Editor[V]) Encode(v V) ([]byte, error) {
	next, err := e.typed.encode(v)
	if err != nil {
		return nil, err
	}
	e.last = next
	return next.data, nil
}

// Reencode is Typed.Reencode. It does not decode stored again if that was the argument of the last Decode.
func (e *Editor[V]) Reencode(stored []byte, updated V) ([]byte, error) {
	next, err := e.typed.encode(updated)
	if err != nil {
		return nil, err
	}
	if !e.isBase(stored) {
		if _, err := e.Decode(stored); err != nil {
			return nil, err
		}
	}
	if next, err = e.typed.preserveUnknown(e.base, next, updated); err != nil {
		return nil, err
	}
	e.last = next
	return next.data, nil
}

func (e *Editor[V]) isBase(stored []byte) bool {
	return e.hasBase && bytes.Equal(stored, e.base.stored)
}

// recall returns the value of stored, if it can do so without decoding.
func (e *Editor[V]) recall(stored []byte) (_ V, ok bool) {
	var zero V
	if e.last.origin == originNone || !bytes.Equal(stored, e.last.data) {
		return zero, false
	}
	if e.last.origin == originDecoder {
		e.last.origin = originNone
		return e.last.value, true
	}
	return e.typed.copyOf(e.last.value)
}

// copyOf returns the result of t.copier, which must not be nil.
func (t *Typed[V]) copyOf(original V) (copied V, ok bool) {
	ok = t.copier.copy(reflect.ValueOf(&copied).Elem(), reflect.ValueOf(&original).Elem())
	return copied, ok
}

// newBase takes the results of decode.
func (t *Typed[V]) newBase(stored, known []byte, v V) base {
	b := base{stored: stored, known: known}
	switch t.codec.(type) {
	case rawCodec, cborCodec, jsonCodec:
	case protoCodec:
		if message := any(v).(proto.Message); hasUnknownFields(message.ProtoReflect()) {
			b.message = proto.Clone(message)
		}
	default:
		b.known, b.knownErr = t.marshalKnown(v)
	}
	return b
}

// marshalKnown returns a panic as an error, because a value that cannot be rewritten can still be read and deleted.
func (t *Typed[V]) marshalKnown(v V) (_ []byte, err error) {
	defer classify(&err, ErrTypeMismatch)
	return t.codec.Marshal(&v)
}

// preserveUnknown adds the fields of old that V lacks to next, which is the encoding of updated.
func (t *Typed[V]) preserveUnknown(old base, next encoded[V], updated V) (_ encoded[V], err error) {
	if old.knownErr != nil {
		return next, old.knownErr
	}
	defer classify(&err, ErrTypeMismatch)
	merged := next.data
	switch t.codec.(type) {
	case rawCodec:
	case protoCodec:
		if old.message != nil && !keepsUnknown(old.message, any(updated).(proto.Message)) {
			err = errUnknownFields
		}
	case cborCodec, jsonCodec:
		merged, err = t.format.merge(t.shape, old.stored, old.known, next.data)
	default:
		merged, err = t.mergeCustom(old.stored, old.known, next.data)
	}
	if err != nil || bytes.Equal(merged, next.data) {
		return next, err
	}
	return t.readMerged(merged, updated)
}

// readMerged verifies that merged still decodes to updated. A preserved field can shadow a known one, because
// encoding/json ignores the case of names.
func (t *Typed[V]) readMerged(merged []byte, updated V) (encoded[V], error) {
	result, known, err := t.decode(merged)
	if _, differs := t.difference(&updated, &result); err != nil || differs {
		return encoded[V]{}, errUnknownFields
	}
	return encoded[V]{data: merged, known: known, value: result, origin: originDecoder}, nil
}
