package node_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func withBuild(build string) change { return func(o *clusterkit.Options) { o.Build = build } }

func TestBuild_ShowsTheProgressOfARollout(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		get := func(n *Node, path string) string {
			response := httptest.NewRecorder()
			n.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "http://localhost"+path, nil))
			return response.Body.String()
		}
		awaitBuilds := func(want ...string) {
			for _, n := range c.nodes(c.Running()...) {
				for _, path := range []string{"/status", "/nodes"} {
					awaitCondition(t, fmt.Sprint(path, " of ", n.ID(), " to show ", want), func() bool {
						var body struct{ Nodes []httpjson.Node }
						hasBuild := func(n httpjson.Node, build string) bool { return n.Build == build }
						err := json.Unmarshal([]byte(get(n, path)), &body)
						return err == nil && slices.EqualFunc(body.Nodes, want, hasBuild)
					})
				}
			}
		}
		c.configure = withBuild("v1")
		c.form(3)
		awaitBuilds("v1", "v1", "v1")

		const next = `v2 "<b>\`
		canary := c.start(1, withBuild(next))
		awaitBuilds("v1", next, "v1")
		if want := `clusterkit_build_info{build="v2 \"<b>\\",`; !strings.Contains(get(canary, "/metrics"), want) {
			t.Errorf("the metrics lack %s", want)
		}

		c.Kill(1)
		awaitTopology(t, c.App(0), "a failover", func(topo *topology.Topology) bool { return !topo.Active("node-2") })
		awaitBuilds("v1", next, "v1") // The build of a node that has crashed matters most.
	})
}
