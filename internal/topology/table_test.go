package topology

import (
	"strings"
	"testing"
)

// parseFormat parses a codec that is followed by pairs of a position and its kind.
func parseFormat(text string) TableFormat {
	codec, pairs, _ := strings.Cut(text, " ")
	format := TableFormat{Codec: codec, Kinds: make(map[string]string)}
	for pair := range strings.FieldsSeq(pairs) {
		path, kind, _ := strings.Cut(pair, "=")
		format.Kinds[path] = kind
	}
	return format
}

func TestTableFormat_CheckReader(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, recorded, program, want string }{
		{"equal", "cbor value=int64", "cbor value=int64", ""},
		{"codec", "cbor value=int64", "json value=int64", `"cbor", but this program uses "json"`},
		{"kind", "cbor value.A=int64", "cbor value.A=string", "value.A is int64 in the table, but string"},
		{"added and removed", "cbor value.A=bool value.B=bool", "cbor value.B=bool value.C=bool", ""},
		{"first field", "cbor value=struct", "cbor value=struct value.A=bool", ""},
		{"another struct", "cbor value=struct value.A=bool", "cbor value=struct value.B=bool", "such as value.B"},
		{"another element", "cbor value.A=list value.A[].B=bool", "cbor value.A=list value.A[].C=bool", "only others"},
		{"new tag", "cbor value.A=bool value.UserID=bool", "cbor value.A=bool value.user_id=bool", "it value.user_id"},
		{"new spelling", "json value.UserId=bool", "json value.UserID=bool", `tag it json:"UserId"`},
		{"with a custom codec", "gob value.UserId=bool", "gob value.UserID=bool", "name it UserId, or"},
		{"renamed only field", "cbor value.A=bool", "cbor value.B=bool", `if you renamed value.A, tag it cbor:"A"`},
		{"wider", "json value=uint32", "json value=int64", ""},
		{"narrower", "cbor value=int64", "cbor value=int32", "but int32"},
		{"unsigned", "cbor value=int32", "cbor value=uint64", "but uint64"},
		{"wider with a custom codec", "binary value=int32", "binary value=int64", "but int64"},
		{"byte string", "cbor value[]=uint8", "cbor value[]=uint16", "but uint16"},
	} {
		err := parseFormat(tc.recorded).CheckReader(parseFormat(tc.program))
		if (err == nil) != (tc.want == "") || (err != nil && !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s: got %v, want %q", tc.name, err, tc.want)
		}
	}
}
