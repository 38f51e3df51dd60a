package endpoints_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/replica"
)

func tokenOf(caller string) string { return caller + "-0123456789abcdef0123456789abcdef" }

// withRoles gives a node the operator's token, and a role for each combination of rights that a rule tells apart.
func withRoles(_ int, o *clusterkit.Options) {
	all, carts := []clusterkit.Grant{{Table: "*", Write: true}}, []clusterkit.Grant{{Table: "carts", Write: true}}
	someCarts := []clusterkit.Grant{{Table: "carts", Prefix: "a/", Write: true}}
	o.Security.AuthToken = tokenOf("operator")
	o.Security.Roles = []clusterkit.ClientRole{
		{Name: "orders", Grants: []clusterkit.Grant{{Table: "orders", Write: true}}},
		{Name: "tenant", Grants: someCarts},
		{Name: "backup", Grants: []clusterkit.Grant{{Table: "*"}}},
		{Name: "writer", Grants: all},
		{Name: "ops", Operate: true},
		{Name: "tenant-ops", Operate: true, Grants: someCarts},
		{Name: "carts-ops", Operate: true, Grants: carts},
		{Name: "admin", Operate: true, Grants: all},
	}
	for i, role := range o.Security.Roles {
		o.Security.Roles[i].Tokens = []string{tokenOf(role.Name)}
	}
}

var callers = strings.Fields("anonymous unknown orders tenant backup writer ops tenant-ops carts-ops admin operator")

func declareCarts(node *clusterkit.ClusterKit) *replica.Table[string] {
	return replica.New[string](node, "carts", replica.Options{})
}

// send serves a request such as "GET /tables/{table}". header alternates names and values.
func send(h http.Handler, caller, request, body string, header ...string) *httptest.ResponseRecorder {
	wildcards := strings.NewReplacer("{table}/keys", "carts/keys?key=a/1", "{table}/copy", "carts/copy?from=carts",
		"{table}", "carts", "{id}", "x")
	method, target, _ := strings.Cut(wildcards.Replace(request), " ")
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second) // It ends the stream of /events.
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, method, "http://localhost"+target, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	if caller != "anonymous" {
		r.Header.Set("Authorization", "Bearer "+tokenOf(caller))
	}
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// listPaths returns the sorted paths of GET /, which the handler derives from its routes.
func listPaths(t *testing.T, h http.Handler) []string {
	t.Helper()
	var index struct{ Endpoints []string }
	if err := json.Unmarshal(send(h, "operator", "GET /", "").Body.Bytes(), &index); err != nil {
		t.Fatal(err)
	}
	paths := []string{"/"}
	for _, endpoint := range index.Endpoints {
		paths = append(paths, endpoint[strings.Index(endpoint, "/"):])
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// listRequests returns each of those paths with each method that it allows.
func listRequests(t *testing.T, h http.Handler) (requests []string) {
	t.Helper()
	for _, path := range append(listPaths(t, h), "/ui/", "/ui/app.js") {
		methods := strings.Split(send(h, "anonymous", "OPTIONS "+path, "").Header().Get("Allow"), ", ")
		slices.Sort(methods)
		for _, method := range methods {
			requests = append(requests, method+" "+path)
		}
	}
	return requests
}

// A new endpoint fails this test until the golden files say who may call it.
func TestPermissions_OfEveryEndpoint(t *testing.T) {
	for name, protectReads := range map[string]bool{"open_reads": false, "protected_reads": true} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				protect := func(_ int, o *clusterkit.Options) { o.Security.AuthReads = protectReads }
				h := clustertest.NewCluster(t, 1, declareCarts, withRoles, protect).Node(0).Handler()
				var table []byte
				for _, request := range listRequests(t, h) {
					table = fmt.Appendf(table, "%-34s%s\n", request, admittedCallers(t, h, request))
					isRead := strings.HasPrefix(request, "GET") || strings.HasPrefix(request, "HEAD")
					w := send(h, "operator", request, "{}", "Sec-Fetch-Site", "cross-site")
					if !isRead && w.Code != http.StatusForbidden {
						t.Errorf("%s from another site: got %d, want 403", request, w.Code)
					}
				}
				golden.Check(t, "testdata/"+name+".txt", table)
			})
		})
	}
}

// admittedCallers names the callers that the handler does not refuse.
func admittedCallers(t *testing.T, h http.Handler, request string) string {
	t.Helper()
	var admitted []string
	for _, caller := range callers {
		refusal := http.StatusForbidden
		if caller == "anonymous" || caller == "unknown" {
			refusal = http.StatusUnauthorized
		}
		switch w := send(h, caller, request, "{}"); w.Code {
		case refusal:
		case http.StatusUnauthorized, http.StatusForbidden, http.StatusInternalServerError:
			t.Errorf("%s as %s: got %d %s", request, caller, w.Code, w.Body)
		default:
			admitted = append(admitted, caller)
		}
	}
	switch {
	case slices.Equal(admitted, callers):
		return "anyone"
	case slices.Equal(admitted, callers[2:]):
		return "any role"
	}
	return strings.Join(admitted, " ")
}

func TestOpenAPI_DescribesExactlyTheServedPaths(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		document, err := os.ReadFile("../../../http/openapi.yaml")
		if err != nil {
			t.Fatal(err)
		}
		var described []string
		for _, match := range regexp.MustCompile(`(?m)^  (/[^:]*):$`).FindAllSubmatch(document, -1) {
			described = append(described, string(match[1]))
		}
		slices.Sort(described)
		served := listPaths(t, clustertest.NewCluster(t, 1, declareCarts, withRoles).Node(0).Handler())
		if !slices.Equal(described, served) {
			t.Errorf("described: %v\nserved: %v", described, served)
		}
	})
}

// The golden files show only who gets as far as the tables, because their copy has one table on both sides.
func TestCopy_NeedsTheRightsToReadOneTableAndToWriteTheOther(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		declare := func(node *clusterkit.ClusterKit) *replica.Table[string] {
			replica.New[string](node, "orders", replica.Options{})
			return declareCarts(node)
		}
		c := clustertest.NewCluster(t, 2, declare, withRoles, func(_ int, o *clusterkit.Options) {
			o.Security.Roles = append(o.Security.Roles, clusterkit.ClientRole{
				Name: "mover", Tokens: []string{tokenOf("mover")},
				Grants: []clusterkit.Grant{{Table: "carts", Prefix: "a/"}, {Table: "orders", Write: true}},
			})
		})
		if err := c.App(0).SetMany(t.Context(), map[string]string{"a/1": "tea", "b/1": "milk"}); err != nil {
			t.Fatal(err)
		}
		for _, tc := range []struct{ caller, prefix, want string }{
			{"orders", "", "denied"},
			{"carts-ops", "", "denied"},
			{"backup", "", "denied"},
			{"mover", "", "denied"},
			{"mover", "a/", `{"copied":1,"skipped":0}`},
			{"writer", "", `{"copied":1,"skipped":1}`},
		} {
			w := send(c.Node(0).Handler(), tc.caller, "POST /tables/orders/copy?from=carts&prefix="+tc.prefix, "")
			if !strings.Contains(w.Body.String(), tc.want) {
				t.Errorf("%s, prefix %q: got %d %s, want %s", tc.caller, tc.prefix, w.Code, w.Body, tc.want)
			}
		}
	})
}

func TestImport_NeedsTheRightToWriteEachKey(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := clustertest.NewCluster(t, 2, declareCarts, withRoles).Node(0).Handler()
		const lines = `{"key":"a/1","value":"tea"}` + "\n" + `{"key":"b/1","value":"milk"}`
		for _, tc := range []struct{ caller, want string }{
			{"orders", `{"error":{"code":"denied"`},
			{"tenant", `{"imported":1,"present":0,"left":0,"refused":{"line":2,"code":"denied"`},
			{"backup", `{"imported":0,"present":0,"left":0,"refused":{"line":1,"code":"denied"`},
			{"writer", `{"imported":1,"present":1,"left":0}`},
		} {
			w := send(h, tc.caller, "POST /tables/carts/import", lines)
			if !strings.HasPrefix(w.Body.String(), tc.want) {
				t.Errorf("%s: got %d %s, want %s", tc.caller, w.Code, w.Body, tc.want)
			}
		}
	})
}
