package node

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

	"github.com/skshohagmiah/clusterkit/internal/certs"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

func gossipKey(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }

// TestKeysComeAndGoByRestarts of one node after the other: while some nodes have the
// next ring and others the one before, no write fails, and only the node that restarts is failed over.
func TestKeysComeAndGoByRestarts(t *testing.T) { virtual(t, keysByRestarts) }

func keysByRestarts(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	a, b := gossipKey(1), gossipKey(2)
	for _, ring := range [][][]byte{{a}, {a, b}, {b, a}, {b}, nil} {
		roll(t, nodes, fmt.Sprintf("%d keys", len(ring)), func(o *config.Options) { o.GossipKeys = ring })
	}
}

// TestCertificatesComeAndGoByRestarts: with Insecure beside them nodes speak to those
// that have none as well. In between, another authority takes the place of the first.
func TestCertificatesComeAndGoByRestarts(t *testing.T) { virtual(t, certificatesByRestarts) }

func certificatesByRestarts(t *testing.T, l *lab) {
	nodes, a, b := l.cluster(t, 3), newPKI(t), newPKI(t)
	both := slices.Concat(a.ca.Cert, b.ca.Cert)
	for _, step := range []struct {
		what     string
		issuer   *pki
		trusted  []byte
		insecure bool
	}{
		{"TLS beside plain streams", a, a.ca.Cert, true},
		{"TLS alone", a, a.ca.Cert, false},
		{"two authorities", a, both, false},
		{"certificates of the second", b, both, false},
		{"the second authority alone", b, b.ca.Cert, false},
		{"plain streams beside TLS", b, b.ca.Cert, true},
		{"no TLS", nil, nil, true},
	} {
		roll(t, nodes, step.what, func(o *config.Options) {
			o.TLS, o.Insecure, o.GossipKeys = nil, step.insecure, nil
			if p := step.issuer; p != nil {
				o.TLS, o.GossipKeys = p.files(p.issue(certs.Node, o.NodeID)), [][]byte{gossipKey(1)}
				if err := os.WriteFile(o.TLS.CA, step.trusted, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

// keepWriting writes many keys through one node until stop is called. A write is forwarded to
// the owner that a node names, and is never tried again after any other error.
func keepWriting(t *testing.T, what string, through *Node, byID *sync.Map) (stop func()) {
	write := func(key string) error {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond) // less than a failover by lease
		defer cancel()
		for n := through; ; {
			err := n.Write(ctx, key, func(context.Context, Owned) error { return nil })
			not, ok := errors.AsType[*topology.NotPrimaryError](err)
			if !ok || not.Primary == nil || ctx.Err() != nil {
				return err
			}
			owner, _ := byID.Load(not.Primary.ID)
			n = owner.(*Node)
			if err := n.WaitVersion(ctx, not.Version); err != nil {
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

// roll restarts all nodes, one after the other, with other options. No write fails,
// and no node is down but the one that restarts.
func roll(t *testing.T, nodes []*Node, what string, change func(*config.Options)) {
	t.Helper()
	var byID sync.Map
	for _, n := range nodes {
		byID.Store(n.ID(), n)
	}
	for i, c := range nodes {
		o := optionsOf(c)
		change(&o)
		began := time.Now()
		witness := nodes[(i+1)%len(nodes)]
		before := make(map[string]uint64)
		for _, n := range witness.Topology().Nodes {
			before[n.ID] = n.StateIndex
		}
		stop := keepWriting(t, what+", restart of "+o.NodeID, witness, &byID)
		if err := c.Stop(); err != nil {
			t.Fatal(err)
		}
		nodes[i] = create(t, o)
		byID.Store(o.NodeID, nodes[i])
		if err := nodes[i].Start(); err != nil {
			t.Fatal(err)
		}
		for _, c := range nodes {
			await(t, c, o.NodeID+" to be back with "+what, func(top *topology.Topology) bool {
				return top.Node(o.NodeID).State == topology.NodeActive &&
					top.Node(o.NodeID).StateIndex != before[o.NodeID] && healthy(top, 3)
			})
		}
		time.Sleep(12 * time.Second) // operators take their time, and nodes that miss others look for them
		stop()
		for _, n := range witness.Topology().Nodes {
			if n.ID != o.NodeID && n.StateIndex != before[n.ID] {
				t.Errorf("%s: %s was failed over while %s restarted", what, n.ID, o.NodeID)
			}
		}
		t.Logf("%s: %s was back after %v", what, o.NodeID, time.Since(began))
	}
}
