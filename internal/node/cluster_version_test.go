package node

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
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

// serveNewerCluster starts a server that describes a cluster with an unsupported version, and returns its address.
func serveNewerCluster(t *testing.T, clusterID, hash string, partitions int) string {
	t.Helper()
	settings := &api.ConfigDocument{ClusterName: "newer", PartitionCount: partitions, ReplicationFactor: 1}
	seed := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(ckhttp.JoinInfo{
			NodeID: "node-9", ClusterID: clusterID, GossipAddrs: []string{"127.0.0.1:1"}, Hash: hash,
			Config: settings, ClusterVersion: version.Cluster().Max + 1,
		})
	}))
	t.Cleanup(seed.Close)
	return seed.Listener.Addr().String()
}

func TestJoin_RefusesNewerClusterBeforeOpeningRaft(t *testing.T) {
	t.Parallel()
	for name, addr := range map[string]string{
		"known settings":  serveNewerCluster(t, "c", defaultHash, 1),
		"unknown hash":    serveNewerCluster(t, "c", "future", 1),
		"more partitions": serveNewerCluster(t, "c", defaultHash, 1<<20),
	} {
		t.Run(name, func(t *testing.T) {
			node := create(t, config.Options{NodeID: "node-2", JoinAddr: addr})
			if err := node.Start(); err == nil { // On a busy machine, the first request can time out.
				select {
				case <-node.Done():
				case <-time.After(waitTimeout):
					t.Fatal("the node keeps retrying")
				}
			}
			wantIncompatibleVersion(t, node.Err(), version.Cluster().Max+1, version.Cluster())
			if !errors.Is(node.Err(), ErrRefused) || node.member.Load() != nil || node.identity.ClusterID() != "" {
				t.Errorf("got %v and cluster ID %q, want ErrRefused before the node opens its cluster port",
					node.Err(), node.identity.ClusterID())
			}
		})
	}
}
