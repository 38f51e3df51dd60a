package service

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

func TestGrantedPrefix(t *testing.T) {
	t.Parallel()
	role := access.Role{Name: "shop", Grants: []access.Grant{
		{Table: "stock", Prefix: "eu/tea/"}, {Table: "stock", Prefix: "eu/"}, {Table: "stock", Prefix: "us/"},
		{Table: "prices"},
	}}
	policy := access.NewPolicy([]access.Role{role}, access.Limits{}, access.Limits{})
	client, err := policy.Client(access.Identity{Role: role.Name})
	if err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ table, name, want string }{
		{"stock", "eu/tea/green", "eu/"},
		{"stock", "us/", "us/"},
		{"stock", "asia/tea", "asia/tea"},
		{"stock", "", ""},
		{"prices", "eu/tea", ""},
		{"orders", "eu/tea", "eu/tea"},
	} {
		if got := grantedPrefix(client, tc.table, tc.name); got != tc.want {
			t.Errorf("%q in %s: got %q, want %q", tc.name, tc.table, got, tc.want)
		}
	}
	if got := grantedPrefix(nil, "stock", "eu/tea"); got != "" {
		t.Errorf("a node got %q, want the empty prefix", got)
	}
}
