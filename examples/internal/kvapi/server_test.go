package kvapi

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
)

func TestNewServer_ChoosesAddresses(t *testing.T) {
	secret := " CLUSTER_SECRET=" + authority.NewSecret()
	// Each case wants the listen address, the service and Withdraw, or the start of an error.
	for env, want := range map[string]string{
		"":                                     "127.0.0.1:10080 127.0.0.1:10080 4s",
		"KV_ADDR=:8180 WITHDRAW=0s":            "127.0.0.1:8180 127.0.0.1:8180 0s",
		"KV_ADDR=[::1]:8180":                   "[::1]:8180 [::1]:8180",
		"KV_ADDR=localhost:1 KV_ADVERTISE=a:2": "localhost:1 a:2",
		"KV_ADDR=db-1:8180 INSECURE=true":      "db-1:8180 db-1:8180",
		"KV_ADDR=[::]:8180 INSECURE=true":      "[::]:8180 127.0.0.1:8180",
		"HTTP_BIND_ADDR=:81 RAFT_ADDR=192.0.2.7:1 INSECURE=true": ":2081 192.0.2.7:2081",

		"KV_ADDR=:8180 HTTP_ADDR=192.0.2.7:80" + secret: ":8180 192.0.2.7:8180",
		"KV_ADDR=:8180 HTTP_ADDR=0.0.0.0:80" + secret:   ":8180 127.0.0.1:8180",
		"HTTP_ADDR=192.0.2.7:80" + secret:               "192.0.2.7:2080 192.0.2.7:2080",
		"RAFT_ADDR=192.0.2.7:1" + secret:                ":10080 192.0.2.7:10080",

		"KV_ADDR=0.0.0.0:8180":  "KV_ADDR: 0.0.0.0 is not a loopback",
		"KV_ADDR=db-1:8180":     "KV_ADDR: db-1 is not a loopback",
		"HTTP_ADDR=10.0.0.5:80": "KV_ADDR: 10.0.0.5 is not a loopback",
		"HTTP_ADDR=:65000":      "KV_ADDR",
		"KV_ADDR=:0":            "KV_ADDR",
		"KV_ADDR=8181":          "KV_ADDR",
		"KV_ADVERTISE=nowhere":  "KV_ADVERTISE",
		"KV_ADVERTISE=${IP}:80": "KV_ADVERTISE",
	} {
		t.Run(env, func(t *testing.T) {
			for pair := range strings.FieldsSeq("NODE_ID=n HTTP_ADDR=:8080 " + env) {
				name, value, _ := strings.Cut(pair, "=")
				t.Setenv(name, value+"\r") // as from a file with CRLF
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

func TestNewServer_KeepsANodeWithoutCredentialsOnLoopback(t *testing.T) {
	t.Parallel()
	for want, options := range map[string]clusterkit.Options{
		"127.0.0.1:80 ":        {HTTPAddr: ":80"},
		"db-1:80 127.0.0.1:81": {HTTPAddr: "db-1:80", Bind: clusterkit.Bind{HTTPAddr: ":81"}},
		":82 ":                 {HTTPAddr: ":82", Security: clusterkit.Security{Insecure: true}},
		":83 ":                 {HTTPAddr: ":83", Security: clusterkit.Security{TLS: &clusterkit.TLS{}}},
		":84 ":                 {HTTPAddr: ":84", Security: clusterkit.Security{Secret: "any"}},
	} {
		_, err := NewServer(&options)
		if got := options.HTTPAddr + " " + options.Bind.HTTPAddr; got != want || err != nil {
			t.Errorf("HTTPAddr and Bind.HTTPAddr = %q, %v, want %q", got, err, want)
		}
	}
}

// publishedPort is a listener in a container: it reports all interfaces, but clients reach it over loopback.
type publishedPort struct{ net.Listener }

func (publishedPort) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4zero, Port: 8180} }

func TestProtect_RefusesUnknownHostNames(t *testing.T) {
	t.Parallel()
	options := clusterkit.Options{NodeID: "n", HTTPAddr: ":8080"}
	options.Security.HTTPNames = []string{"kv.example"}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: Protect(ck, options, http.NotFoundHandler())}
	go func() { _ = ck.Serve(server, publishedPort{listener}) }()
	defer func() { _ = ck.Stop() }()

	for host, want := range map[string]int{"localhost": 404, "kv.example": 404, "page.example": 421} {
		request, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+listener.Addr().String(), nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Host, request.Close = host, true
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		_ = response.Body.Close()
		if response.StatusCode != want {
			t.Errorf("as %s: status = %d, want %d", host, response.StatusCode, want)
		}
	}
}

func TestProtect_RefusesAnonymousClients(t *testing.T) {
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
		Protect(ck, options, http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest("GET", "/", nil))
		if w.Code != want {
			t.Errorf("with %d roles: status = %d, want %d", len(roles), w.Code, want)
		}
	}
}
