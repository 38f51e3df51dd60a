package http

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// rolePolicy returns roles whose tokens equal their names.
func rolePolicy(extra ...access.Role) *access.Policy {
	all := []access.Grant{{Table: access.Any, Write: true}}
	roles := append([]access.Role{
		{Name: "tenant", Grants: []access.Grant{{Table: "carts", Prefix: "a/", Write: true}}},
		{Name: "backup", Grants: []access.Grant{{Table: access.Any}}},
		{Name: "writer", Grants: all, Streams: []string{access.Any}},
		{Name: "ops", Operate: true},
		{Name: "admin", Operate: true, Grants: all},
	}, extra...)
	for i := range roles {
		roles[i].Tokens = []string{roles[i].Name}
	}
	return access.NewPolicy(roles, access.Limits{}, access.Limits{})
}

// certificateInHeader stands in for TLS.
func certificateInHeader(r *http.Request) (access.Identity, bool) {
	role := r.Header.Get("Test-Certificate")
	return access.Identity{Role: role}, role != ""
}

func TestRoles_DataCredentialsCannotOperate(t *testing.T) {
	t.Parallel()
	o := &recordingOperator{}
	acceptAll := func(*http.Request) error { return nil }
	h := newHandlerWithAccess(o, Access{Policy: rolePolicy(), Certificate: certificateInHeader, Authorize: acceptAll})
	_, posts := listEndpoints(h)
	for _, credential := range [][]string{{"Authorization", "Bearer writer"}, {"Test-Certificate", "writer"}} {
		for _, path := range posts {
			if path == "/streams" || path == "/forward" || path == "/backup/store/export" { // These carry data.
				continue
			}
			wantError(t, path, post(h, path, `{}`, credential...), http.StatusForbidden, codeDenied)
		}
	}
	wantError(t, "forward to a service", post(h, "/forward?service=kv", "", "Authorization", "Bearer writer",
		"Upgrade", streams.TunnelUpgrade), http.StatusForbidden, codeDenied)
	if o.lastCall != "" {
		t.Errorf("a request reached the operator: %q", o.lastCall)
	}
}

func TestRoles_Permissions(t *testing.T) {
	t.Parallel()
	h := newHandlerWithAccess(&recordingOperator{}, Access{Policy: rolePolicy(), ProtectReads: true})
	for line, allowed := range map[string]string{
		"GET /cluster":       "tenant backup writer ops admin",
		"GET /data":          "backup writer ops admin",
		"GET " + debugPath:   "ops admin",
		"POST /rebalance":    "ops admin",
		"POST /backup/begin": "admin",
	} {
		method, path, _ := strings.Cut(line, " ")
		for _, role := range []string{"tenant", "backup", "writer", "ops", "admin", "unknown"} {
			want := http.StatusForbidden
			if role == "unknown" {
				want = http.StatusUnauthorized
			} else if strings.Contains(allowed, role) {
				want = http.StatusOK
			}
			w := do(h, method, path, `{}`, "Authorization", "Bearer "+role, "Content-Type", "application/json")
			if w.Code != want {
				t.Errorf("%s as %s: got %d %.200s, want %d", line, role, w.Code, w.Body, want)
			}
		}
	}
}

func TestAuthenticate_ChoosesTheRole(t *testing.T) {
	t.Parallel()
	noRoles := access.NewPolicy(nil, access.Limits{}, access.Limits{})
	for _, tc := range []struct {
		policy             *access.Policy
		certificate, token string
		status             int
		want               string // the role, or a part of the error
	}{
		{rolePolicy(), "", "", 401, "needs a token: send"},
		{rolePolicy(), "", "wrong", 401, "invalid token: use your role's token"},
		{rolePolicy(), "", "tenant", 200, "tenant"},
		{rolePolicy(), "", testToken, 200, access.OperatorRole},
		{rolePolicy(), "tenant", testToken, 200, "tenant"},
		{rolePolicy(), "retired", testToken, 403, "does not define the role"},
		{rolePolicy(), "client", "", 401, "--role ROLE"},
		{rolePolicy(), "client", "tenant", 200, "tenant"},
		{rolePolicy(), "client", testToken, 200, access.OperatorRole},
		{rolePolicy(access.Role{Name: "client"}), "client", "", 200, "client"},
		{rolePolicy(), access.NodeRole, "", 200, access.NodeRole},
		{noRoles, "client", "", 200, "client"},
		{noRoles, "client", "wrong", 401, "invalid token"},
		{rolePolicy(access.Role{Name: "client"}), "client", "wrong", 401, "invalid token"},
		{noRoles, "tenant", "", 403, "does not define the role"},
	} {
		a := Access{Policy: tc.policy, Certificate: certificateInHeader, Authorize: BearerTokens(testToken)}
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		r.Header.Set("Test-Certificate", tc.certificate)
		if tc.token != "" {
			r.Header.Set("Authorization", "Bearer "+tc.token)
		}
		w := httptest.NewRecorder()
		a.Authenticate(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = w.Write([]byte(access.FromContext(r.Context()).Identity().Role))
		})).ServeHTTP(w, r)
		if w.Code != tc.status || !strings.Contains(w.Body.String(), tc.want) {
			t.Errorf("certificate %q and token %q: got %d %s, want %d with %q",
				tc.certificate, tc.token, w.Code, w.Body, tc.status, tc.want)
		}
	}
}

func TestAuthenticateCertificates_LeavesTokensToAnApplicationWithoutRoles(t *testing.T) {
	t.Parallel()
	noRoles := access.NewPolicy(nil, access.Limits{}, access.Limits{})
	a := Access{Policy: noRoles, Certificate: certificateInHeader, Authorize: BearerTokens(testToken)}
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
	r.Header.Set("Test-Certificate", "client")
	r.Header.Set("Authorization", "Bearer a-token-of-the-application")
	w := httptest.NewRecorder()
	a.AuthenticateCertificates(http.NotFoundHandler()).ServeHTTP(w, r)
	if w.Code != http.StatusNotFound {
		t.Errorf("got %d %s, want the application's response", w.Code, w.Body)
	}
}

func TestReads_CountLargeResponsesTowardByteLimit(t *testing.T) {
	t.Parallel()
	node := newUnbootstrappedNode()
	config := topology.Config{ClusterName: "demo", PartitionCount: 2048, ReplicationFactor: 1}
	node.commit(fsm.Bootstrap{ClusterID: "CLUSTER7", Config: config, Hash: "xxhash64"})
	policy := rolePolicy()
	a := Access{Policy: policy, Certificate: certificateInHeader}
	h := New(Config{Names: allowedTestHosts, Node: node, Started: time.Now(), Access: a})
	size := int64(get(h, "/partitions").Body.Len())
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, tc := range []struct {
		role, path string
		room       int64
		served     bool
	}{
		{"tenant", "/partitions", size, true},
		{"tenant", "/partitions", size - 1, false},
		{"tenant", "/events", 2 * size, true},
		{"tenant", "/events", size / 2, false},
		{"ops", "/partitions", 0, true},
	} {
		client, err := policy.Client(access.Identity{Role: tc.role})
		if err != nil {
			t.Fatal(err)
		}
		otherRequests := client.Limit(access.Bytes) - tc.room
		client.Charge(access.Bytes, otherRequests)
		r := httptest.NewRequestWithContext(ended, http.MethodGet, tc.path, nil)
		r.Header.Set("Test-Certificate", tc.role)
		w := httptest.NewRecorder()
		h.ServeHTTP(w, r)
		client.Release(access.Bytes, otherRequests)
		served := strings.Contains(w.Body.String(), "partition-0")
		if held := client.Used(access.Bytes); served != tc.served || held != 0 {
			t.Errorf("%+v: got %d %.100s, and %d held bytes", tc, w.Code, w.Body, held)
		}
	}
}

// A topology with the largest number of partitions can exceed the lowest limit.
func TestReserveResponse_AdmitsTwoResponsesOfAnySize(t *testing.T) {
	t.Parallel()
	client, err := rolePolicy().Client(access.Identity{Role: "tenant"})
	if err != nil {
		t.Fatal(err)
	}
	for i, step := range []struct {
		size     int
		admitted bool
	}{{1 << 30, true}, {1 << 30, true}, {64<<10 + 1, false}, {64 << 10, true}} {
		_, err := reserveResponse(&statusRecorder{client: client}, step.size)
		if (err == nil) != step.admitted {
			t.Errorf("response %d: got %v, want admitted: %t", i, err, step.admitted)
		}
	}
}
