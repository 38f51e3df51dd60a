package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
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

func TestRegister_LeaderRefusesReleaseWithoutClusterVersion(t *testing.T) {
	simulate(t, testRegisterLeaderRefusesReleaseWithoutClusterVersion)
}

func testRegisterLeaderRefusesReleaseWithoutClusterVersion(t *testing.T, sim *simulation) {
	nodes := sim.cluster(t, 2)
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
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

// If a newer version has changed both gossip and the cluster protocol, the leader's refusal cannot reach the node.
func TestRejoin_LogsVersionOfUnreachableCluster(t *testing.T) {
	for name, impersonate := range map[string]func(*testing.T, config.Options, string) string{
		"JoinAddr":     serveNewerJoinInfo,
		"cluster port": serveNewerClusterPort,
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, sim *simulation) {
				nodes := sim.cluster(t, 2)
				for _, node := range []*Node{nodes[1], nodes[0]} {
					if err := node.Stop(); err != nil {
						t.Fatal(err)
					}
				}
				want := impersonate(t, restartOptions(nodes[0]), nodes[0].identity.ClusterID())
				node, log := startRecorded(t, restartOptions(nodes[1]))
				time.Sleep(time.Minute) // virtual time, for several searches
				log.expect(t, 1, "a member reports an incompatible version")
				if !strings.Contains(log.String(), want) {
					t.Errorf("the log does not contain %q:\n%s", want, log)
				}
				if err := node.Err(); err != nil {
					t.Errorf("an unauthenticated response stopped a member: %v", err)
				}
			})
		})
	}
}

// serveNewerJoinInfo reports a newer cluster version at a stopped node's HTTPAddr. It returns the expected refusal.
func serveNewerJoinInfo(t *testing.T, o config.Options, clusterID string) string {
	listener, err := o.Network.Listen(o.HTTPAddr)
	if err != nil {
		t.Fatal(err)
	}
	info := ckhttp.JoinInfo{
		NodeID: o.NodeID, ClusterID: clusterID, GossipAddrs: []string{o.GossipAddr},
		ClusterVersion: version.Cluster().Max + 1,
	}
	respond := func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(info) }
	server := &http.Server{Handler: http.HandlerFunc(respond), ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return version.Cluster().Refusal("has version", info.ClusterVersion)
}

// serveNewerClusterPort refuses every stream at a stopped node's RaftAddr. It returns the expected refusal.
func serveNewerClusterPort(t *testing.T, o config.Options, _ string) string {
	listener, err := o.Network.Listen(o.RaftAddr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	const refusalByte = 0xff
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = conn.Write(version.Only(9).Append([]byte{refusalByte}))
				_, _ = io.Copy(io.Discard, conn)
				_ = conn.Close()
			}()
		}
	}()
	return "the peer supports version 9 of the cluster protocol"
}
