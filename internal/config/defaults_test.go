package config

import (
	"cmp"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const someToken = "0123456789abcdef"

var someSecret = authority.NewSecret()

func mustNew(t *testing.T, o Options) *Config {
	t.Helper()
	o.NodeID, o.HTTPAddr = cmp.Or(o.NodeID, "node-1"), cmp.Or(o.HTTPAddr, ":8080")
	c, err := New(o)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// wantRefusal checks that err is ErrInvalid with the text want, or nil if want is empty.
func wantRefusal(t *testing.T, name string, err error, want string) {
	t.Helper()
	if want == "" && err == nil {
		return
	}
	if want == "" || !errors.Is(err, topology.ErrInvalid) || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want %q", name, err, want)
	}
}

func TestCheckFirstStart_NameBootstrapsOnlyOnLoopback(t *testing.T) {
	const lan = "10.0.0.1:9001"
	for name, tc := range map[string]struct {
		options        Options
		variable, want string
	}{
		"two fields":         {},
		"IPv6 loopback":      {options: Options{RaftAddr: "[::1]:9001"}},
		"secret on loopback": {options: Options{Secret: someSecret}},
		"unrelated variable": {variable: "kafka:9092"},
		"false":              {variable: "false", want: "BOOTSTRAP is false"},
		"in quotes":          {variable: `"false"`, want: "BOOTSTRAP is unclear"},
		"zero":               {variable: " 0", want: "BOOTSTRAP is false"},
		"program overrides":  {options: Options{Bootstrap: true}, variable: "false"},
		"network":            {options: Options{RaftAddr: lan, Insecure: true}, want: "RaftAddr " + lan},
		"host name":          {options: Options{RaftAddr: "db:9001", Insecure: true}, want: "RaftAddr db:9001"},
		"bind address":       {options: Options{RaftBindAddr: ":9001", Insecure: true}, want: "Bind.RaftAddr"},
		"host of HTTPAddr":   {options: Options{HTTPAddr: "10.0.0.1:8080", Secret: someSecret}, want: lan},
		"explicit":           {options: Options{RaftAddr: lan, Insecure: true, Bootstrap: true}},
		"joins":              {options: Options{RaftAddr: lan, Insecure: true, JoinAddr: "a:1"}, variable: "false"},
		"listed":             {options: Options{RaftAddr: lan, Insecure: true, InitialMembers: []string{"node-1=a:1"}}},
	} {
		t.Setenv("BOOTSTRAP", tc.variable)
		wantRefusal(t, name, mustNew(t, tc.options).CheckFirstStart(), tc.want)
	}
}

func TestServesOnlyOwnHost_UnlessThereAreCredentials(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		options Options
		want    bool
	}{
		"two fields":         {Options{}, true},
		"0.0.0.0":            {Options{HTTPAddr: "0.0.0.0:8080"}, true},
		"[::]":               {Options{HTTPAddr: "[::]:8080"}, true},
		"named address":      {Options{HTTPAddr: "10.0.0.1:8080", HTTPNames: []string{"shop.example.com"}}, true},
		"gossip keys":        {Options{GossipKeys: [][]byte{[]byte(someToken)}}, true},
		"encrypted network":  {Options{EncryptedNetwork: true}, true},
		"role without token": {Options{Roles: []access.Role{{Name: "app"}}}, true},
		"role with token":    {Options{Roles: []access.Role{{Name: "app", Tokens: []string{someToken}}}}, false},
		"token":              {Options{AuthToken: someToken}, false},
		"Authorize":          {Options{Authorize: func(*http.Request) error { return nil }}, false},
		"secret":             {Options{Secret: someSecret}, false},
		"certificates":       {Options{TLS: &TLS{CA: "ca", Cert: "cert", Key: "key"}}, false},
		"Insecure":           {Options{Insecure: true}, false},
	} {
		if got := mustNew(t, tc.options).ServesOnlyOwnHost(); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}

func TestCheckTokensEncrypted_RefusesPlainHTTPOnANetwork(t *testing.T) {
	t.Parallel()
	roles := []access.Role{{Name: "app", Tokens: []string{someToken}}}
	files := func(level HTTPSecurity) *TLS { return &TLS{CA: "ca", Cert: "cert", Key: "key", HTTP: level} }
	for name, tc := range map[string]struct {
		options Options
		want    string
	}{
		"token":            {Options{AuthToken: someToken}, "Security.AuthToken would cross"},
		"role":             {Options{Roles: roles}, "Security.Roles would cross"},
		"plain with files": {Options{AuthToken: someToken, TLS: files(HTTPPlain)}, "ENCRYPTED_NETWORK=true"},
		"bind address": {
			Options{AuthToken: someToken, HTTPAddr: "[::1]:80", HTTPBindAddr: ":80"}, "Bind.HTTPAddr",
		},
		"no token":          {Options{}, ""},
		"loopback":          {Options{AuthToken: someToken, HTTPAddr: "localhost:8080"}, ""},
		"HTTPS":             {Options{AuthToken: someToken, TLS: files(HTTPS)}, ""},
		"secret":            {Options{AuthToken: someToken, Secret: someSecret}, ""},
		"role with secret":  {Options{Roles: roles, Secret: someSecret}, ""},
		"Insecure":          {Options{AuthToken: someToken, Insecure: true}, ""},
		"encrypted network": {Options{AuthToken: someToken, EncryptedNetwork: true}, ""},
	} {
		wantRefusal(t, name, mustNew(t, tc.options).CheckTokensEncrypted(), tc.want)
	}
}
