package topology

import (
	"slices"
	"strings"
	"testing"
)

func TestTableFormat_CheckRenames(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ name, recorded, program, retired, want string }{
		{"renamed", "cbor value.A=int64", "cbor value.B=int64", "", `tag it cbor:"A"`},
		{"replaced", "json value.A=int64", "json value.B=int64", "", "both fields, and then one without value.A"},
		{"nested", "cbor value.L[].A=bool", "cbor value.L[].B=bool", "", "value.L[].A and adds value.L[].B"},
		{"wider", "cbor value.A=int32", "cbor value.B=int64", "", "drops the field value.A"},
		{"list", "cbor value.A=list value.A[]=bool", "cbor value.B=list value.B[]=bool", "", "drops the field"},
		{"other elements", "cbor value.A=list value.A[]=bool", "cbor value.B=list value.B[]=string", "", ""},
		{"other kind", "cbor value.A=int64", "cbor value.B=string", "", ""},
		{"other struct", "cbor value.S.A=bool value.B=bool", "cbor value.B=bool value.C=bool", "", ""},
		{"only added", "cbor value.A=bool", "cbor value.A=bool value.B=bool", "", ""},
		{"rollback, or restart after a rename", "cbor value.A=bool value.B=bool", "cbor value.A=bool", "", ""},
		{"dropped earlier", "cbor value.A=bool", "cbor value.B=bool", "value.A", ""},
	} {
		err := parseFormat(tc.recorded).CheckRenames(parseFormat(tc.program), strings.Fields(tc.retired))
		if (err == nil) != (tc.want == "") || (err != nil && !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("%s: got %v, want %q", tc.name, err, tc.want)
		}
	}
}

func TestTopology_RetiredFields(t *testing.T) {
	t.Parallel()
	node := func(id string, missing ...string) *Node {
		return &Node{ID: id, Tables: []string{"t"}, MissingFields: map[string][]string{"t": missing}}
	}
	for name, tc := range map[string]struct {
		nodes []*Node
		want  []string
	}{
		"no member declares the table": {[]*Node{{ID: "a"}}, nil},
		"one member has the field":     {[]*Node{node("a", "x"), node("b")}, nil},
		"all lack one field":           {[]*Node{node("a", "x", "y"), node("b", "y", "z"), {ID: "c"}}, []string{"y"}},
	} {
		if got := (&Topology{Nodes: tc.nodes}).RetiredFields("t"); !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
