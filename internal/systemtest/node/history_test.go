package node_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/http/httpjson"
	"github.com/skshohagmiah/clusterkit/internal/auth/authority"
)

// history describes what GET /failovers of a node has in common with that of every other node.
func (c *failoverCluster) history(n *Node) (lines []string) {
	for _, f := range c.list(n) {
		if isServed(f) && f.ReplicatedSeconds != nil {
			lines = append(lines, fmt.Sprint(f.Node, f.Version, f.Cause, *f.ServedSeconds, f.Partitions))
		} else {
			lines = append(lines, f.Text)
		}
	}
	return lines
}

func (c *failoverCluster) awaitHistory(n *Node, want []string) {
	c.t.Helper()
	for deadline := time.Now().Add(waitTimeout); !slices.Equal(c.history(n), want); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			c.t.Fatalf("%s lists %q, want %q", n.ID(), c.history(n), want)
		}
	}
}

// crashAndReturn kills a node, restarts it after its failover, and waits until all nodes agree with the witness.
func (c *failoverCluster) crashAndReturn(victim, witness *Node) {
	c.t.Helper()
	c.forget(victim)
	c.Kill(c.number(victim))
	c.awaitFailover(witness, victim, isServed)
	c.restart(victim)
	c.awaitFailover(witness, victim, func(f httpjson.Failover) bool { return f.ReplicatedSeconds != nil })
	c.WaitHealthy()
	for _, n := range c.nodes {
		c.awaitHistory(n, c.history(witness)) // A follower would time the failover itself if the leader stopped now.
	}
}

func TestFailovers_SurviveARollout(t *testing.T) {
	run(t, func(t *testing.T, base *cluster) {
		secret := withSecret(authority.NewSecret())
		for i := range 4 {
			base.set(i, secret)
		}
		c := newFailoverCluster(base, 3, 3, nil)
		c.crashAndReturn(c.App(1), c.App(0))
		c.crashAndReturn(c.App(2), c.App(0))
		want := c.history(c.App(0))
		if len(want) != 2 {
			t.Fatalf("got %q, want two failovers", want)
		}
		for i := range 3 {
			if err := c.Stop(i); err != nil {
				t.Fatal(err)
			}
			c.Restart(i)
			c.WaitHealthy()
		}
		c.add()
		for _, n := range c.cluster.nodes(c.Running()...) {
			c.awaitHistory(n, want)
			for cause, totals := range n.Failovers().Totals() {
				if totals.Failovers != 0 || totals.Served != 0 {
					t.Errorf("%s counts %+v for %s, want nothing", n.ID(), totals, cause)
				}
			}
		}
	})
}

func TestFailovers_AreInheritedPastAnUnreachableNode(t *testing.T) {
	run(t, func(t *testing.T, base *cluster) {
		base.set(1, func(o *clusterkit.Options) { o.NonVoter = true }) // A new node does not need it to join.
		c := &failoverCluster{cluster: base, nodes: base.form(4)}
		c.await("three voters", func() bool { return len(c.App(0).Consensus().Voters) == 3 })
		c.crashAndReturn(c.App(0), c.App(1)) // Node 1 is now the oldest, so a new node asks it first.
		c.Cut(4, 1)
		c.Cut(1, 4)
		c.awaitHistory(c.add(), c.history(c.App(1)))
	})
}
