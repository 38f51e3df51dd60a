package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

func gossipKey(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

// TestRollingRestart_RotatesGossipKeys checks that gossip keys can be added, rotated and removed one
// node at a time.
func TestRollingRestart_RotatesGossipKeys(t *testing.T) {
	runWithFixedAddresses(t, testRollingRestartRotatesGossipKeys)
}

func testRollingRestartRotatesGossipKeys(t *testing.T, c *cluster) {
	c.form(3)
	oldKey, newKey := gossipKey(1), gossipKey(2)
	for _, keys := range [][][]byte{{oldKey}, {oldKey, newKey}, {newKey, oldKey}, {newKey}, nil} {
		rollingRestart(t, c, fmt.Sprintf("%d keys", len(keys)), func(o *clusterkit.Options) {
			o.Security.GossipKeys = keys
		})
	}
}

// TestRollingRestart_RotatesCertificates checks that TLS can be enabled, moved to another CA and
// disabled one node at a time. With Insecure set, a node with TLS also accepts peers without it.
func TestRollingRestart_RotatesCertificates(t *testing.T) {
	runWithFixedAddresses(t, testRollingRestartRotatesCertificates)
}

func testRollingRestartRotatesCertificates(t *testing.T, c *cluster) {
	c.form(3)
	oldPKI, newerPKI := newPKI(t), newPKI(t)
	bothCAs := slices.Concat(oldPKI.ca.Cert, newerPKI.ca.Cert)
	for _, step := range []struct {
		what     string
		issuer   *pki
		trusted  []byte
		insecure bool
	}{
		{"TLS enabled, plaintext allowed", oldPKI, oldPKI.ca.Cert, true},
		{"TLS only", oldPKI, oldPKI.ca.Cert, false},
		{"both CAs trusted", oldPKI, bothCAs, false},
		{"certificates from the second CA", newerPKI, bothCAs, false},
		{"only the second CA trusted", newerPKI, newerPKI.ca.Cert, false},
		{"plaintext allowed again", newerPKI, newerPKI.ca.Cert, true},
		{"no TLS", nil, nil, true},
	} {
		rollingRestart(t, c, step.what, func(o *clusterkit.Options) {
			o.Security.TLS, o.Security.Insecure, o.Security.GossipKeys = nil, step.insecure, nil
			if p := step.issuer; p != nil {
				o.Security.TLS = p.files(p.issue(credential.RoleNode, o.NodeID))
				o.Security.GossipKeys = [][]byte{gossipKey(1)}
				if err := os.WriteFile(o.Security.TLS.CA, step.trusted, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

// keepWriting writes keys through one node until stop is called. It follows redirects to the primary.
// Any other error fails the test.
func keepWriting(t *testing.T, what string, entryNode *Node, byID *sync.Map) (stop func()) {
	write := func(key string) error {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond) // less than a failover by lease
		defer cancel()
		for n := entryNode; ; {
			err := n.Ownership.Write(ctx, key, func(context.Context, Token) error { return nil })
			redirect, ok := errors.AsType[*topology.NotPrimaryError](err)
			if !ok || redirect.Primary == nil || ctx.Err() != nil {
				return err
			}
			owner, _ := byID.Load(redirect.Primary.ID)
			n = owner.(*Node)
			if err := n.Ownership.WaitVersion(ctx, redirect.Version); err != nil {
				return err
			}
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	writing.Go(func() {
		for i := 0; wakeup.Sleep(ctx, 5*time.Millisecond); i++ {
			if err := write(strconv.Itoa(i)); err != nil {
				t.Errorf("%s: write %d has failed: %v", what, i, err)
				return
			}
		}
	})
	return func() { cancel(); writing.Wait() }
}

// rollingRestart restarts the nodes one at a time with changed options. It checks that no write fails
// and that only the restarting node is marked down.
func rollingRestart(t *testing.T, c *cluster, what string, step change) {
	t.Helper()
	nodes := c.nodes(0, 1, 2)
	var byID sync.Map
	for _, n := range nodes {
		byID.Store(n.ID(), n)
	}
	c.setUp = func(n *Node) { byID.Store(n.ID(), n) }
	for i, node := range nodes {
		id := node.ID()
		began := time.Now()
		observer := nodes[(i+1)%len(nodes)]
		before := make(map[string]uint64)
		for _, n := range observer.Topology().Nodes {
			before[n.ID] = n.StateIndex
		}
		stop := keepWriting(t, what+", restart of "+id, observer, &byID)
		if err := node.Stop(); err != nil {
			t.Fatal(err)
		}
		nodes[i] = c.start(i, step)
		for _, node := range nodes {
			awaitTopology(t, node, id+" to be back with "+what, func(topo *topology.Topology) bool {
				return topo.Node(id).State == topology.NodeActive &&
					topo.Node(id).StateIndex != before[id] && healthy(topo, 3)
			})
		}
		time.Sleep(12 * time.Second) // long enough for nodes to probe missing peers
		stop()
		for _, n := range observer.Topology().Nodes {
			if n.ID != id && n.StateIndex != before[n.ID] {
				t.Errorf("%s: %s was failed over while %s restarted", what, n.ID, id)
			}
		}
		t.Logf("%s: %s was back after %v", what, id, time.Since(began))
	}
}
