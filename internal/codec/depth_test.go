package codec

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/types/descriptorpb"
)

// nest calls wrap once per level, starting with the zero value.
func nest[V any](levels int, wrap func(V) V) (v V) {
	for range levels {
		v = wrap(v)
	}
	return v
}

func prepend(next *link) *link { return &link{next} }

func checkDepthLimit[V any](t *testing.T, c Codec, wrap func(V) V) {
	t.Helper()
	typed := mustFor[V](t, c)
	deepest := nest(1000, wrap)
	body, err := typed.ToJSON(decode[V](t, c, encode(t, c, deepest)))
	wantError(t, err, nil)
	_, err = typed.FromJSON(append(body, '\n'), &deepest)
	wantError(t, err, nil)
	_, err = typed.Encode(wrap(deepest))
	wantError(t, err, ErrType)
}

func TestEncode_AllowsExactly1000Levels(t *testing.T) {
	type list []list
	type Base struct{ ID int }
	type embedding struct {
		Base
		Next *embedding
		Tags []string
	}
	for _, c := range []Codec{CBOR, JSON, customCodec{}} {
		checkDepthLimit(t, c, prepend)
		checkDepthLimit(t, c, func(v list) list { return list{v} })
		checkDepthLimit(t, c, func(v any) any { return map[string]any{"a": v} })
		checkDepthLimit(t, c, func(v *embedding) *embedding { return &embedding{Next: v} })
	}
	checkDepthLimit(t, Protobuf, func(v *descriptorpb.DescriptorProto) *descriptorpb.DescriptorProto {
		if v == nil {
			return &descriptorpb.DescriptorProto{}
		}
		return &descriptorpb.DescriptorProto{NestedType: []*descriptorpb.DescriptorProto{v}}
	})
}

var errReachedCodec = errors.New("the value has reached the codec")

type stubCodec struct{}

func (stubCodec) Name() string                { return "stub" }
func (stubCodec) Marshal(any) ([]byte, error) { return nil, errReachedCodec }
func (stubCodec) Unmarshal([]byte, any) error { return errReachedCodec }

func TestEncode_ChecksTheDepthBeforeItCallsTheCodec(t *testing.T) {
	for name, wrap := range map[string]func(any) any{
		"slices":   func(v any) any { return []any{v} },
		"pointers": func(v any) any { return &v },
	} {
		for levels, want := range map[int]bool{1000: true, 1001: false} {
			_, err := mustFor[any](t, stubCodec{}).Encode(nest(levels, wrap))
			if errors.Is(err, errReachedCodec) != want {
				t.Errorf("%d levels of %s: got %v", levels, name, err)
			}
		}
	}
}
