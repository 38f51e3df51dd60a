package policy

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func TestGrants_NodeHasAllAndAnEmptyRoleNone(t *testing.T) {
	t.Parallel()
	if !CanSee(nil, "a") || !canWriteTag(nil, "a") || IsReadOnly(nil) ||
		!slices.Equal(WritablePrefixes(nil, "a"), []string{""}) {
		t.Error("a node lacks a permission")
	}
	empty := clientWithGrants()
	if CanSee(empty, "a") || canWriteTag(empty, "a") || !IsReadOnly(empty) || WritablePrefixes(empty, "a") != nil {
		t.Error("a role without grants has a permission")
	}
}

func TestGrants_CanWriteTag(t *testing.T) {
	t.Parallel()
	for prefix, want := range map[string]bool{
		"": true, "user/": true, "{": true, "{ac": true, "{acme}": true, "a/{acme}/b": true,
		"{acme2": false, "{other}": false, "{}": false, "{other}{acme}": false,
	} {
		client := clientWithGrants(access.Grant{Table: "t", Prefix: prefix, Write: true}, access.Grant{Table: "t"})
		if got := canWriteTag(client, "acme"); got != want {
			t.Errorf("prefix %q: got %t, want %t", prefix, got, want)
		}
	}
}

func TestGrants_KeyImpliesItsTableAndItsTag(t *testing.T) {
	t.Parallel()
	text := rapid.StringOfN(rapid.RuneFrom([]rune("ab{}")), 0, 4, -1)
	grant := rapid.Custom(func(t *rapid.T) access.Grant {
		return access.Grant{
			Table:  rapid.SampledFrom([]string{"t", "u", access.Any}).Draw(t, "table"),
			Prefix: text.Draw(t, "prefix"), Write: rapid.Bool().Draw(t, "write"),
		}
	})
	rapid.Check(t, func(t *rapid.T) {
		client := clientWithGrants(rapid.SliceOfN(grant, 0, 3).Draw(t, "grants")...)
		name := text.Draw(t, "name")
		if client.CanRead("t", name) && !CanSee(client, "t") {
			t.Fatal("the client may read a key, but not see its table")
		}
		if tag, tagged := protocol.HashTag(name); tagged && client.CanWrite("t", name) && !canWriteTag(client, tag) {
			t.Fatal("the client may write a key, but not its tag")
		}
	})
}
