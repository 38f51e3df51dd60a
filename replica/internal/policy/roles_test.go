package policy

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func clientWithGrants(grants ...access.Grant) *access.Client {
	policy := access.NewPolicy([]access.Role{{Name: "test", Grants: grants}}, access.Limits{}, access.Limits{})
	c, err := policy.Client(access.Identity{Role: "test"})
	if err != nil {
		panic(err)
	}
	return c
}

func TestAuthorize_Requests(t *testing.T) {
	t.Parallel()
	c := clientWithGrants(
		access.Grant{Table: "t", Prefix: "{a}/w", Write: true}, access.Grant{Table: "t", Prefix: "{b}"},
	)
	writable, readable := protocol.Key{Table: "t", Name: "{a}/w1"}, protocol.Key{Table: "t", Name: "{b}1"}
	hidden := protocol.Key{Table: "t", Name: "{a}/x"}
	onKeys := func(op protocol.Op, keys ...protocol.Key) protocol.Request {
		return protocol.Request{Op: op, Keys: keys}
	}
	onRange := func(op protocol.Op, prefix, start string) protocol.Request {
		return protocol.Request{Op: op, Range: protocol.Range{Table: "t", Prefix: prefix, Start: start}}
	}
	write := func(w protocol.Write) protocol.Request { return protocol.Request{Op: protocol.OpWrite, Write: w} }
	remembered := []protocol.Call{{}, {IdempotencyKey: "once"}}
	for name, tc := range map[string]struct {
		request protocol.Request
		allowed bool
	}{
		"get":                  {onKeys(protocol.OpGet, writable, readable), true},
		"get one hidden key":   {onKeys(protocol.OpGet, readable, hidden), false},
		"stale get":            {onKeys(protocol.OpGetStale, hidden), false},
		"watch":                {onKeys(protocol.OpWatchKey, hidden), false},
		"internal table":       {onKeys(protocol.OpGet, protocol.Key{Table: "\x01internal", Name: "{b}1"}), false},
		"lock":                 {onKeys(protocol.OpGetForUpdate, writable), true},
		"lock of a reader":     {onKeys(protocol.OpGetForUpdate, readable), false},
		"lock of a tag":        {onKeys(protocol.OpGetForUpdate, protocol.Key{Name: "{a}"}), true},
		"lock of another tag":  {onKeys(protocol.OpGetForUpdate, protocol.Key{Name: "{b}"}), false},
		"query":                {onKeys(protocol.OpQuery, hidden), false},
		"query of a partition": {onKeys(protocol.OpQuery, protocol.Key{Table: "t"}), false},
		"waiting query":        {onKeys(protocol.OpWatchQuery, hidden), false},
		"method":               {onKeys(protocol.OpMethod, writable), true},
		"method of a reader":   {onKeys(protocol.OpMethod, readable), false},
		"describe":             {onKeys(protocol.OpDescribe, protocol.Key{Table: "t"}), true},
		"describe other table": {onKeys(protocol.OpDescribe, protocol.Key{Table: "u"}), false},
		"future operation":     {onKeys(200, readable), false},
		"scan":                 {onRange(protocol.OpScan, "{b}", ""), true},
		"wide scan":            {onRange(protocol.OpScan, "{", "{b}"), false},
		"wide changes":         {onRange(protocol.OpChanges, "", ""), false},
		"write":                {write(protocol.Write{Mutations: []protocol.Mutation{{Key: writable}}}), true},
		"write of a reader":    {write(protocol.Write{Mutations: []protocol.Mutation{{Key: readable}}}), false},
		"validate a read":      {write(protocol.Write{Scope: readable, Reads: []protocol.Read{{Key: readable}}}), true},
		"probe by conflict":    {write(protocol.Write{Reads: []protocol.Read{{Key: hidden}}}), false},
		"own record":           {write(protocol.Write{Scope: writable, Calls: remembered}), true},
		"record of a reader":   {write(protocol.Write{Scope: readable, Calls: remembered}), false},
		"record without scope": {write(protocol.Write{Calls: remembered}), false},
		"release another lock": {write(protocol.Write{Scope: hidden, LockID: 1}), false},
	} {
		if denial := Denial(c, &tc.request); (denial == "") != tc.allowed {
			t.Errorf("%s: got the denial %q, want allowed: %t", name, denial, tc.allowed)
		}
	}
}

// Whatever the rest of a request is, one forbidden key in any field causes a denial.
func TestAuthorize_DeniesAnyRequestWithAForbiddenKey(t *testing.T) {
	t.Parallel()
	c := clientWithGrants(access.Grant{Table: "t", Prefix: "a", Write: true})
	allowedKey := rapid.Map(rapid.StringN(0, 3, -1), func(s string) protocol.Key {
		return protocol.Key{Table: "t", Name: "a" + s}
	})
	forbiddenKey := rapid.SampledFrom([]protocol.Key{{Table: "t"}, {Table: "t", Name: "ba"}, {Table: "ta", Name: "a"}})
	ops := []protocol.Op{
		protocol.OpGet, protocol.OpGetStale, protocol.OpGetForUpdate, protocol.OpWrite, protocol.OpScan,
		protocol.OpWatchKey, protocol.OpChanges, protocol.OpMethod,
	}
	rapid.Check(t, func(t *rapid.T) {
		request := protocol.Request{
			Op: rapid.SampledFrom(ops).Draw(t, "op"), Range: protocol.Range{Table: "t", Prefix: "a"},
		}
		for _, key := range rapid.SliceOfN(allowedKey, 1, 3).Draw(t, "keys") {
			request.Keys = append(request.Keys, key)
			request.Write.Reads = append(request.Write.Reads, protocol.Read{Key: key})
			request.Write.Mutations = append(request.Write.Mutations, protocol.Mutation{Key: key})
		}
		if denial := Denial(c, &request); denial != "" {
			t.Fatal(denial)
		}
		i := rapid.IntRange(0, len(request.Keys)-1).Draw(t, "index")
		fields := []*protocol.Key{&request.Keys[i], &request.Write.Reads[i].Key, &request.Write.Mutations[i].Key}
		*fields[rapid.IntRange(0, 2).Draw(t, "field")] = forbiddenKey.Draw(t, "forbidden")
		if Denial(c, &request) == "" {
			t.Fatalf("allowed %+v", request)
		}
	})
}

func TestWritableClaims_KeepsWhatTheRoleMayWrite(t *testing.T) {
	t.Parallel()
	c := clientWithGrants(access.Grant{Table: "t", Prefix: "{a}/w", Write: true}, access.Grant{Table: "t"})
	claim := func(name string, isRange bool) protocol.Read {
		return protocol.Read{Key: protocol.Key{Table: "t", Name: name}, IsRange: isRange}
	}
	got := WritableClaims(c, []protocol.Read{
		claim("{a}/w1", false), claim("{a}/", false), claim("{a}/w2", true), claim("{a}/", true), claim("{a}/x", true),
	})
	want := []protocol.Read{claim("{a}/w1", false), claim("{a}/w2", true), claim("{a}/w", true)}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
