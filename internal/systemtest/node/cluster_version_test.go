package node_test

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// If a newer version has changed both gossip and the cluster protocol, the leader's refusal cannot reach the node.
func TestRejoin_LogsVersionOfUnreachableCluster(t *testing.T) {
	for name, impersonate := range map[string]func(*testing.T, *cluster) string{
		"JoinAddr":     serveNewerJoinInfo,
		"cluster port": serveNewerClusterPort,
	} {
		t.Run(name, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
				nodes := c.form(2)
				for _, node := range []*Node{nodes[1], nodes[0]} {
					if err := node.Stop(); err != nil {
						t.Fatal(err)
					}
				}
				want := impersonate(t, c)
				node, log := c.startRecorded(1)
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

// serveNewerJoinInfo reports a newer cluster version at node-1's HTTPAddr. It returns the expected refusal.
func serveNewerJoinInfo(t *testing.T, c *cluster) string {
	listener, err := c.Network(0).Listen(httpAddr(0))
	if err != nil {
		t.Fatal(err)
	}
	info := ckhttp.JoinInfo{
		NodeID: "node-1", ClusterID: c.App(0).ClusterID(), GossipAddrs: []string{hostIP(0) + ":10001"},
		ClusterVersion: version.Cluster().Max + 1,
	}
	respond := func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(info) }
	server := &http.Server{Handler: http.HandlerFunc(respond), ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return version.Cluster().Refusal("has version", info.ClusterVersion)
}

// serveNewerClusterPort refuses every stream at node-1's RaftAddr. It returns the expected refusal.
func serveNewerClusterPort(t *testing.T, c *cluster) string {
	listener, err := c.Network(0).Listen(raftAddr(0))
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
