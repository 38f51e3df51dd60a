package node_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/node"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

func TestRegister_LeaderRefusesReleaseWithoutClusterVersion(t *testing.T) {
	run(t, testRegisterLeaderRefusesReleaseWithoutClusterVersion)
}

func testRegisterLeaderRefusesReleaseWithoutClusterVersion(t *testing.T, c *cluster) {
	nodes := c.form(2)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	current := version.Cluster().Max
	for _, n := range nodes {
		record := n.Topology().Node(n.ID())
		got := fmt.Sprint(n.Topology().ClusterVersion, record.Release, record.MaxClusterVersion)
		if want := fmt.Sprint(current, version.Release, current); got != want {
			t.Errorf("got the cluster version, release and highest version %s, want %s", got, want)
		}

		// One of the two nodes is a follower, so the error also crosses the cluster port.
		tooNew := n.Record()
		tooNew.MinClusterVersion = current + 1
		tooNew.MaxClusterVersion = current + 2
		_, err := n.Propose(ctx, fsm.RegisterNode{Node: tooNew})
		node.WantIncompatibleVersion(t, err, current, version.Range{Min: current + 1, Max: current + 2})
	}
}
