package config

import (
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

func TestNew_ValidatesRoles(t *testing.T) {
	t.Parallel()
	const token = "0123456789abcdef"
	withGrant := func(g access.Grant) []access.Role { return []access.Role{{Name: "a", Grants: []access.Grant{g}}} }
	for want, o := range map[string]Options{
		"the role name":             {Roles: []access.Role{{Name: "@operator"}}},
		"is reserved":               {Roles: []access.Role{{Name: "node"}}},
		"repeats the name":          {Roles: []access.Role{{Name: "a"}, {Name: "a"}}},
		"Grants[0].Table":           {Roles: withGrant(access.Grant{Prefix: "a"})},
		"not a pattern":             {Roles: withGrant(access.Grant{Table: "t", Prefix: "user/*"})},
		"Tokens[0] has 0":           {Roles: []access.Role{{Name: "a", Tokens: []string{""}}}},
		"equals Security.AuthToken": {Roles: []access.Role{{Name: "a", Tokens: []string{token}}}, AuthToken: token},
		"equals Security.Roles[0]":  {Roles: []access.Role{{Name: "a", Tokens: []string{token, token}}}},
		"have no effect":            {Roles: []access.Role{{Name: "a"}}, Insecure: true},
		"the limit Bytes":           {ClientLimits: access.Limits{Bytes: 1}},
		"TotalClientLimits:":        {TotalClientLimits: access.Limits{Watches: -1}},
	} {
		o.NodeID, o.HTTPAddr = "node-1", "127.0.0.1:8080"
		_, err := New(o)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), token) {
			t.Errorf("got %v, want an error with %q and without the token", err, want)
		}
	}
}
