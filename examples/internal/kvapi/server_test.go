package kvapi

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
)

func TestNewServer_ChoosesAddresses(t *testing.T) {
	// Each case wants the listen address, the service and Withdraw, or the start of an error.
	for env, want := range map[string]string{
		"":                                     "127.0.0.1:10080 127.0.0.1:10080 4s",
		"KV_ADDR=:8180 WITHDRAW=0s":            "127.0.0.1:8180 127.0.0.1:8180 0s",
		"KV_ADDR=[::1]:8180":                   "[::1]:8180 [::1]:8180",
		"KV_ADDR=localhost:1 KV_ADVERTISE=a:2": "localhost:1 a:2",
		"KV_ADDR=db-1:8180 INSECURE=true":      "db-1:8180 db-1:8180",
		"KV_ADDR=[::]:8180 INSECURE=true":      "[::]:8180 127.0.0.1:8180",
		"HTTP_BIND_ADDR=:81 RAFT_ADDR=192.0.2.7:1 INSECURE=true": ":2081 192.0.2.7:2081",

		"KV_ADDR=0.0.0.0:8180":  "KV_ADDR: 0.0.0.0 is not a loopback",
		"KV_ADDR=db-1:8180":     "KV_ADDR: db-1 is not a loopback",
		"HTTP_ADDR=10.0.0.5:80": "KV_ADDR: 10.0.0.5 is not a loopback",
		"HTTP_ADDR=:65000":      "KV_ADDR",
		"KV_ADDR=:0":            "KV_ADDR",
		"KV_ADDR=8181":          "KV_ADDR",
		"KV_ADVERTISE=nowhere":  "KV_ADVERTISE",
	} {
		t.Run(env, func(t *testing.T) {
			for pair := range strings.FieldsSeq("NODE_ID=n HTTP_ADDR=:8080 " + env) {
				name, value, _ := strings.Cut(pair, "=")
				t.Setenv(name, value)
			}
			options, err := clusterkit.OptionsFromEnv()
			if err != nil {
				t.Fatal(err)
			}
			server, err := NewServer(&options)
			got := fmt.Sprint(err)
			if err == nil {
				got = fmt.Sprintln(server.Addr, options.Services["kv"], options.Withdraw)
			}
			if !strings.HasPrefix(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestEnforceRoles_RefusesAnonymousClients(t *testing.T) {
	t.Parallel()
	for want, roles := range map[int][]clusterkit.ClientRole{
		http.StatusNotFound: nil, http.StatusUnauthorized: {{Name: "app", Tokens: []string{"0123456789abcdef"}}},
	} {
		options := clusterkit.Options{NodeID: "n", HTTPAddr: ":8080", Security: clusterkit.Security{Roles: roles}}
		ck, err := clusterkit.NewClusterKit(options)
		if err != nil {
			t.Fatal(err)
		}
		w := httptest.NewRecorder()
		EnforceRoles(ck, options, http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
		if w.Code != want {
			t.Errorf("with %d roles: status = %d, want %d", len(roles), w.Code, want)
		}
	}
}
