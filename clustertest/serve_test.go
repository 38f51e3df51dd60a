package clustertest_test

import (
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestServe_SharesTheFateOfItsNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) string {
			return clustertest.Serve(node, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprint(w, node.GetMyNodeID())
			}))
		})
		url := "http://" + cluster.App(1)
		expect := func(client *http.Client, want string) {
			t.Helper()
			client.Timeout = time.Second
			var got []byte
			response, err := client.Get(url)
			if err == nil {
				defer response.Body.Close()
				got, err = io.ReadAll(response.Body)
			}
			if string(got) != want {
				t.Errorf("got %q, %v, want %q", got, err, want)
			}
		}
		outside, inside := cluster.HTTPClient(), clustertest.HTTPClient(cluster.Node(0))
		expect(inside, "node-1")
		cluster.Partition(1)
		expect(inside, "")
		expect(outside, "node-1")
		cluster.Heal()
		cluster.Kill(1)
		expect(outside, "")
		cluster.Restart(1)
		expect(outside, "node-1")
		must(t, cluster.Stop(1))
		expect(outside, "")
	})
}
