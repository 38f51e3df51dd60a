package codec

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"
)

func TestDecodeAll_RefusesAnUnknownFieldThatIsSet(t *testing.T) {
	t.Parallel()
	type oldItem struct{ Price int }
	type oldCommand struct{ Items []oldItem }
	type newItem struct{ Price, Discount int }
	type newCommand struct {
		Items  []newItem
		Note   string
		Cancel *struct{}
	}
	for _, c := range []Codec{CBOR, JSON} {
		writer, reader := must(For[newCommand](c)), must(For[oldCommand](c))
		for _, tc := range []struct {
			command newCommand
			want    error
		}{
			{newCommand{Items: []newItem{{Price: 1}}}, nil},
			{newCommand{Items: []newItem{{Price: 1, Discount: 1}}}, ErrTypeMismatch},
			{newCommand{Note: "gift"}, ErrTypeMismatch},
			{newCommand{Cancel: &struct{}{}}, ErrTypeMismatch},
		} {
			if _, err := reader.DecodeAll(must(writer.Encode(tc.command))); !errors.Is(err, tc.want) {
				t.Errorf("%s: %+v: got %v, want %v", c.Name(), tc.command, err, tc.want)
			}
		}
		if _, err := writer.DecodeAll(must(reader.Encode(oldCommand{Items: []oldItem{{Price: 1}}}))); err != nil {
			t.Errorf("%s: the new type cannot read the old one: %v", c.Name(), err)
		}
	}

	writer, reader := must(For[*durationpb.Duration](nil)), must(For[*emptypb.Empty](nil))
	for seconds, want := range []error{nil, ErrTypeMismatch} {
		encoded := must(writer.Encode(&durationpb.Duration{Seconds: int64(seconds)}))
		if _, err := reader.DecodeAll(encoded); !errors.Is(err, want) {
			t.Errorf("protobuf with %d seconds: got %v, want %v", seconds, err, want)
		}
	}
}
