package http

import (
	"net/http"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

func serveNothing(http.ResponseWriter, *http.Request) error { return nil }

func TestExtend_RefusesAnEndpointThatCouldOpenTheAPI(t *testing.T) {
	t.Parallel()
	for want, e := range map[string]Endpoint{
		"has no Permission": {Method: http.MethodPost, Path: "/new", Serve: serveNothing},
		"conflicts":         Post("/rebalance", PermNone, serveNothing),
	} {
		h := newTestHandler(newFakeNode())
		fault := guard.FaultOf(guard.Run(func() { h.Extend(Extension{Endpoints: []Endpoint{e}}) }))
		if fault == nil || !strings.Contains(fault.Text, want) || post(h, e.Path, "").Code < 400 {
			t.Errorf("%s: got %v, want a panic with %q and no change", e.Path, fault, want)
		}
	}
}

func TestOnlyIf_AdmitsNoAnonymousClient(t *testing.T) {
	t.Parallel()
	h := newHandlerWithAccess(&recordingOperator{}, Access{Policy: rolePolicy()})
	operates := func(c *access.Client, _ *http.Request) (bool, string) { return c.CanOperate(), "look" }
	h.Extend(Extension{Endpoints: []Endpoint{Get("/new", PermRead, serveNothing).OnlyIf(operates)}})
	for token, want := range map[string]int{"": 401, "wrong": 401, "tenant": 403, "ops": 200} {
		if w := get(h, "/new", "Authorization", "Bearer "+token); w.Code != want {
			t.Errorf("token %q: got %d %s, want %d", token, w.Code, w.Body, want)
		}
	}
}
