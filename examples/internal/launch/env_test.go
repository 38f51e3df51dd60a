package launch

import (
	"crypto/tls"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/testutil/certstest"
)

func TestReadEnv_ParsesAndValidates(t *testing.T) {
	t.Parallel()
	env := func(pairs ...string) func(string) (string, bool) {
		return func(name string) (string, bool) {
			for _, p := range pairs {
				if v, ok := strings.CutPrefix(p, name+"="); ok {
					return v, true
				}
			}
			return "", false
		}
	}
	e, err := ReadEnv(env("NODE_ID=node-2", "NODE_NAME=two", "HTTP_ADDR=:8081",
		"RAFT_ADDR=127.0.0.1:9002", "GOSSIP_ADDR=127.0.0.1:10002",
		"JOIN_ADDR=127.0.0.1:8080", "BOOTSTRAP=false", "DATA_DIR=/tmp/x", "KV_ADDR=:8181", "PARTITION_COUNT=64",
		"REPLICATION_FACTOR=2", "HASH=fnv1a", "ZONE=z", "WEIGHT=3", "ON_QUORUM_LOSS=serve", "LOG_LEVEL=warn",
		"TLS_CA=ca.pem", "TLS_CERT=n.pem", "TLS_KEY=n-key.pem", "TLS_HTTP=mutual",
		"INSECURE=true", "GOSSIP_KEYS=MDEyMzQ1Njc4OWFiY2RlZg==, ZmVkY2JhOTg3NjU0MzIxMA==",
		"AUTH_TOKEN=0123456789abcdef", "AUTH_READS=true", "CACHE_BYTES=4096", "WITHDRAW=1m",
		"FORWARD_ONLY=true", "NON_VOTER=true", "MIN_LEASE=50ms"))
	o := e.Options
	if err != nil || o.NodeID != "node-2" || o.NodeName != "two" || o.HTTPAddr != ":8081" ||
		o.RaftAddr != "127.0.0.1:9002" ||
		o.GossipAddr != "127.0.0.1:10002" || o.JoinAddr != "127.0.0.1:8080" || o.Bootstrap || o.DataDir != "/tmp/x" ||
		o.Config.PartitionCount != 64 || o.Config.ReplicationFactor != 2 || o.Config.Hash != "fnv1a" || o.Zone != "z" ||
		o.Weight != 3 || !o.ForwardOnly || !o.NonVoter || o.Failover.OnQuorumLoss != clusterkit.Serve ||
		o.Failover.MinLease != 50*time.Millisecond || o.Security.TLS == nil ||
		*o.Security.TLS != (clusterkit.TLS{
			CA: "ca.pem", Cert: "n.pem", Key: "n-key.pem", HTTP: clusterkit.HTTPSMutual,
		}) ||
		!o.Security.Insecure || len(o.Security.GossipKeys) != 2 ||
		string(o.Security.GossipKeys[1]) != "fedcba9876543210" ||
		o.Security.AuthToken != "0123456789abcdef" || !o.Security.AuthReads ||
		o.Withdraw != time.Minute || o.ShutdownTimeout <= o.Withdraw ||
		e.KVAddr != ":8181" || e.Level != slog.LevelWarn || e.CacheBytes != 4096 {
		t.Errorf("got %+v, %v", e, err)
	}
	_, err = ReadEnv(env("BOOTSTRAP=maybe", "WEIGHT=-1", "PARTITION_COUNT=many", "KV_ADDR=8181", "LOG_LEVEL=loud",
		"KV_ADVERTISE=nowhere",
		"INSECURE=perhaps", "GOSSIP_KEYS=s3cret!", "AUTH_READS=perhaps", "WITHDRAW=soon"))
	for _, name := range []string{
		"NODE_ID", "HTTP_ADDR", "BOOTSTRAP", "WEIGHT", "PARTITION_COUNT", "KV_ADDR", "KV_ADVERTISE", "LOG_LEVEL",
		"INSECURE", "GOSSIP_KEYS", "AUTH_READS", "WITHDRAW",
	} {
		if err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("the error does not name %s: %v", name, err)
		}
	}
	if err != nil && strings.Contains(err.Error(), "s3cret") {
		t.Errorf("the error leaks a secret: %v", err)
	}
	e, err = ReadEnv(env("NODE_ID=n", "HTTP_ADDR=:1", "KV_ADDR=:2", "INITIAL_MEMBERS=n=10.0.0.1:1,m=10.0.0.2:1"))
	if got := e.Options.InitialMembers; err != nil || len(got) != 2 || got[1] != "m=10.0.0.2:1" {
		t.Errorf("got %q, %v", got, err)
	}
	e, err = ReadEnv(env("NODE_ID=n", "HTTP_ADDR=:1", "KV_ADDR=:2", "JOIN_ADDR=nodes:1", "BOOTSTRAP_EXPECT=3"))
	if got := e.Options.BootstrapExpect; err != nil || got != 3 {
		t.Errorf("got BootstrapExpect %d, %v", got, err)
	}
	e, err = ReadEnv(env("NODE_ID=n", "INSECURE=true", "HTTP_ADDR=192.0.2.7:80", "HTTP_BIND_ADDR=:8080",
		"RAFT_ADDR=192.0.2.7:7001", "RAFT_BIND_ADDR=:9001", "GOSSIP_BIND_ADDR=:7946",
		"ALLOWED_CIDRS=192.0.2.0/24,10.0.0.0/8", "FORWARD_SERVICES=kv"))
	if o := e.Options; err != nil || o.Bind.HTTPAddr != ":8080" || o.Bind.RaftAddr != ":9001" ||
		o.Bind.GossipAddr != ":7946" || len(o.Security.AllowedCIDRs) != 2 || len(o.Security.ForwardServices) != 1 ||
		e.KVAddr != ":10080" || e.KVAdvertise != "192.0.2.7:10080" {
		t.Errorf("behind NAT: got %+v, %v", e, err)
	}
	e, err = ReadEnv(env("NODE_ID=n", "HTTP_ADDR=:8080"))
	if err != nil || e.KVAddr != "127.0.0.1:10080" ||
		e.KVAdvertise != e.KVAddr || e.Options.HTTPAddr != "127.0.0.1:8080" {
		t.Errorf("without certificates HTTP_ADDR is %s, KV_ADDR %s, KV_ADVERTISE %s: %v",
			e.Options.HTTPAddr, e.KVAddr, e.KVAdvertise, err)
	}
	for addr, refused := range map[string]bool{
		"0.0.0.0:8180": true, "10.0.0.5:8180": true, "db-1:8180": true, "localhost:8180": false, "[::1]:8180": false,
	} {
		if _, err := ReadEnv(env("NODE_ID=n", "HTTP_ADDR=:8080", "KV_ADDR="+addr)); (err != nil) != refused ||
			(refused && !strings.Contains(err.Error(), "TLS_CERT")) {
			t.Errorf("KV_ADDR %s without certificates: %v", addr, err)
		}
		if _, err := ReadEnv(env("NODE_ID=n", "HTTP_ADDR=:8080", "KV_ADDR="+addr, "INSECURE=true")); err != nil {
			t.Errorf("KV_ADDR %s on a trusted network: %v", addr, err)
		}
	}
	if _, err := ReadEnv(env("NODE_ID=n", "HTTP_ADDR=:65000")); err == nil ||
		!strings.Contains(err.Error(), "KV_ADDR") {
		t.Errorf("default KV port above 65535: got %v, want an error that names KV_ADDR", err)
	}
	if _, err := ReadEnv(env("NODE_ID=n", "HTTP_ADDR=:1", "KV_ADDR=:0")); err == nil {
		t.Error("KV_ADDR with port 0: got nil, want an error")
	}
}

// ReadEnv trims secrets from files, and rejects a secret that is set both directly and by file.
func TestReadEnv_SecretFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	token, keys, empty := filepath.Join(dir, "token"), filepath.Join(dir, "keys"), filepath.Join(dir, "empty")
	for path, text := range map[string]string{
		token: "0123456789abcdef\n", keys: "MDEyMzQ1Njc4OWFiY2RlZg==\n", empty: "\n",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	read := func(more map[string]string) (Env, error) {
		more["NODE_ID"], more["HTTP_ADDR"] = "n", "127.0.0.1:8080"
		return ReadEnv(func(name string) (string, bool) { v, ok := more[name]; return v, ok })
	}
	e, err := read(map[string]string{"AUTH_TOKEN_FILE": token, "GOSSIP_KEYS_FILE": keys})
	if err != nil || e.Options.Security.AuthToken != "0123456789abcdef" || len(e.Options.Security.GossipKeys) != 1 ||
		string(e.Options.Security.GossipKeys[0]) != "0123456789abcdef" {
		t.Errorf("got %q, %q, %v", e.Options.Security.AuthToken, e.Options.Security.GossipKeys, err)
	}
	for want, env := range map[string]map[string]string{
		"both set": {"AUTH_TOKEN": "0123456789abcdef", "AUTH_TOKEN_FILE": token},
		"is empty": {"AUTH_TOKEN_FILE": empty}, syscall.ENOENT.Error(): {"GOSSIP_KEYS_FILE": empty + "x"},
	} {
		if _, err := read(env); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestAdvertise(t *testing.T) {
	t.Parallel()
	for addr, want := range map[string]string{
		":8080": "127.0.0.1:8080", "0.0.0.0:8080": "127.0.0.1:8080", "[::]:8080": "127.0.0.1:8080",
		"10.0.0.5:8080": "10.0.0.5:8080", "db-1:8080": "db-1:8080",
	} {
		if got := Advertise(addr); got != want {
			t.Errorf("%s: got %s, want %s", addr, got, want)
		}
	}
}

func TestHealthcheck(t *testing.T) {
	status := http.StatusOK
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/health" {
			t.Errorf("request path = %s, want /health", r.URL.Path)
		}
		w.WriteHeader(status)
	}))
	defer s.Close()
	t.Setenv("HTTP_ADDR", strings.TrimPrefix(s.URL, "http://"))
	if err := Healthcheck(t.Context()); err != nil {
		t.Error(err)
	}
	status = http.StatusServiceUnavailable
	if err := Healthcheck(t.Context()); err == nil || !strings.Contains(err.Error(), "503") {
		t.Errorf("unhealthy node: got %v, want an error with status 503", err)
	}
	t.Setenv("HTTP_ADDR", "")
	if err := Healthcheck(t.Context()); err == nil || !strings.Contains(err.Error(), "HTTP_ADDR") {
		t.Errorf("without an address: %v", err)
	}
}

// Healthcheck presents the node's certificate and trusts only the configured CA.
func TestHealthcheck_TLS(t *testing.T) {
	files := certstest.New(t, "node-1")
	ca, cert, key := files.Paths("node-1")
	node, err := certs.Open(certs.Config{
		CA: ca, Cert: cert, Key: key, Domain: certs.DefaultDomain, NodeID: "node-1",
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	otherCA, otherCert, otherKey := certstest.New(t, "node-1").Paths("node-1")
	for _, kind := range []string{"https", "mutual"} {
		s := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
		addr := s.Listener.Addr().String()
		s.Listener = tls.NewListener(s.Listener, node.HTTPServerConfig(kind == "mutual"))
		s.Start()
		t.Cleanup(s.Close)
		t.Setenv("HTTP_ADDR", addr)
		for _, c := range []struct {
			name, http, ca, cert, key string
			want                      string // in the error; "" for none
		}{
			{"valid credentials", kind, ca, cert, key, ""},
			{"plain HTTP", "", ca, cert, key, "400"},
			{"wrong CA", kind, otherCA, cert, key, "unknown authority"},
			{"certificate from another CA", kind, ca, otherCert, otherKey, "certificate"},
			{"missing CA file", kind, "nowhere.pem", cert, key, "nowhere.pem"},
		} {
			t.Setenv("TLS_HTTP", c.http)
			t.Setenv("TLS_CA", c.ca)
			t.Setenv("TLS_CERT", c.cert)
			t.Setenv("TLS_KEY", c.key)
			err := Healthcheck(t.Context())
			if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
				t.Errorf("TLS_HTTP=%s, %s: got %v, want %q", kind, c.name, err, c.want)
			}
		}
	}
}

func TestReadEnv_Roles(t *testing.T) {
	t.Parallel()
	read := func(roles string) (Env, error) {
		values := map[string]string{
			"NODE_ID": "node-1", "HTTP_ADDR": ":8080", "ROLES": roles, "CLIENT_LIMITS": `{"watches":5}`,
		}
		return ReadEnv(func(name string) (string, bool) { return values[name], values[name] != "" })
	}
	e, err := read(`[{"name":"app","grants":[{"table":"kv","prefix":"a/","write":true}]}]`)
	want := clusterkit.Grant{Table: "kv", Prefix: "a/", Write: true}
	if o := e.Options; err != nil || o.Security.Roles[0].Grants[0] != want || o.Security.ClientLimits.Watches != 5 {
		t.Errorf("got %+v, %v", o, err)
	}
	for _, roles := range []string{`[{"name":"app","grants":[{"table":"kv","prefx":"a/"}]}]`, `[] []`, `{}`} {
		if _, err := read(roles); err == nil || !strings.Contains(err.Error(), "ROLES") {
			t.Errorf("%s: got %v, want an error that names ROLES", roles, err)
		}
	}
}
