package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/topology"
)

func wantIncompatibleVersion(t *testing.T, err error, clusterVersion int, supported version.Range) {
	t.Helper()
	if !errors.Is(err, topology.ErrIncompatibleVersion) {
		t.Fatalf("got %v, want ErrIncompatibleVersion", err)
	}
	want := supported.Refusal("has version", clusterVersion)
	if !strings.Contains(err.Error(), want) {
		t.Errorf("%q does not contain %q", err, want)
	}
}

func TestJoin_RefusesNewerClusterBeforeOpeningRaft(t *testing.T) {
	t.Parallel()
	newer := version.Cluster().Max + 1
	seed := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(ckhttp.JoinInfo{
			NodeID: "node-1", ClusterID: "c", GossipAddrs: []string{"127.0.0.1:1"}, Hash: defaultHash,
			Config:         &topology.ConfigDocument{ClusterName: "newer", PartitionCount: 1, ReplicationFactor: 1},
			ClusterVersion: newer,
		})
	}))
	defer seed.Close()
	node := create(t, config.Options{NodeID: "node-2", JoinAddr: seed.Listener.Addr().String()})
	if err := node.Start(); err == nil { // On a busy machine, the first request can time out.
		<-node.Done()
	}
	wantIncompatibleVersion(t, node.Err(), newer, version.Cluster())
	if !errors.Is(node.Err(), ErrRefused) || node.member.Load() != nil || node.identity.ClusterID() != "" {
		t.Errorf("got %v and cluster ID %q, want ErrRefused before the node opens its cluster port",
			node.Err(), node.identity.ClusterID())
	}
}

func TestRegister_LeaderRefusesReleaseWithoutClusterVersion(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	nodes := formCluster(t, 2, func(o config.Options) config.Options { return o })
	current := version.Cluster().Max
	for _, node := range nodes {
		record := node.Topology().Node(node.config.NodeID)
		got := fmt.Sprint(node.Topology().ClusterVersion, record.Release, record.MaxClusterVersion)
		if want := fmt.Sprint(current, version.Release, current); got != want {
			t.Errorf("got the cluster version, release and highest version %s, want %s", got, want)
		}

		// One of the two nodes is a follower, so the error also crosses the cluster port.
		m := node.member.Load()
		tooNew := m.record
		tooNew.MinClusterVersion = current + 1
		tooNew.MaxClusterVersion = current + 2
		_, err := m.propose(ctx, fsm.RegisterNode{Node: tooNew})
		wantIncompatibleVersion(t, err, current, version.Range{Min: current + 1, Max: current + 2})
	}
}
