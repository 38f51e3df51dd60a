package faults

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
)

func readdress(t *trial, nodes ...*cluster.Node) {
	t.inject(fault.Kill, nodes...)
	t.sleep(time.Second)
	for _, n := range nodes {
		t.must(n.Readdress())
	}
	for _, n := range t.Nodes()[1:] {
		n.Setenv("JOIN_ADDR", t.Nodes()[0].Addr(cluster.HTTP))
	}
	t.must(t.heal())
	started := time.Now()
	outdated := func(member api.NodeDocument) bool { return member.IP != t.Node(member.ID).Addr(cluster.HTTP) }
	current := func(doc *api.Document) bool { return !slices.ContainsFunc(doc.Cluster.Nodes, outdated) }
	t.must(t.within(15*time.Second, func(ctx context.Context) error {
		return t.Wait(ctx, "the new addresses", func(v cluster.Views) bool { return v.Agree() && v.All(current) })
	}))
	t.addDuration("new addresses known", time.Since(started))
	t.sleep(2 * time.Second)
}

func joinStorm(t *trial) {
	version := t.topology().Cluster.Version
	var added []*cluster.Node
	for range 20 {
		added = append(added, addNode(t))
	}
	deadline := time.Now().Add(2 * time.Minute)
	t.must(t.within(time.Until(deadline), t.WaitSettled))
	balanced := time.Now()
	t.addDuration("joined and balanced", balanced.Sub(t.start))
	askToLeave(t, added)
	awaitExit(t, deadline, added)
	t.addDuration("left", time.Since(balanced))
	t.addCount("commits", int(t.topology().Cluster.Version-version)) //#nosec G115 -- a small count
}

func churn(t *trial) {
	deadline := time.Now().Add(5 * time.Minute)
	var added []*cluster.Node
	for range 100 {
		if len(added) == 0 || (len(added) < 8 && t.rng.IntN(2) == 0) {
			n := addNode(t)
			added = append(added, n)
			t.must(t.within(readyTimeout, n.WaitMember))
			continue
		}
		victim := t.randomNode(added)
		added = slices.DeleteFunc(added, func(n *cluster.Node) bool { return n == victim })
		t.departed = append(t.departed, victim)
		if t.rng.IntN(3) == 0 {
			t.must(victim.Kill())
		} else {
			t.must(t.post("/nodes/"+victim.ID+"/leave", nil))
		}
	}
	askToLeave(t, added)
	// A node that was killed in the last minute keeps its replicas until HealAfter has passed.
	t.must(t.poll(time.Until(deadline), "the departed nodes to lose their replicas", func() error {
		// Kills in quick succession count as a mass failure. Copies then wait until an operator resumes them.
		if err := t.post("/rebalance/resume", nil); err != nil {
			return err
		}
		for partition, holders := range cluster.Holders(t.topology()) {
			for _, n := range t.departed {
				if slices.Contains(holders, n.ID) {
					return fmt.Errorf("%s holds %s", n.ID, partition)
				}
			}
		}
		return nil
	}))
	awaitExit(t, deadline, added)
	for _, n := range t.departed {
		t.must(t.within(time.Until(deadline), n.WaitExit))
	}
	// Killed nodes stay members until an operator removes them.
	doc := t.topology()
	for _, n := range t.departed {
		if status := cluster.Status(doc, n.ID); status != "" {
			t.must(t.post("/nodes/"+n.ID+"/remove", nil))
		}
	}
	t.require(time.Now().Before(deadline), "the joins and leaves took more than 5 minutes")
}

func addNode(t *trial) *cluster.Node {
	n, err := t.StartNode(t.ctx)
	t.must(err)
	return n
}

func askToLeave(t *trial, nodes []*cluster.Node) {
	t.departed = append(t.departed, nodes...)
	for _, n := range nodes {
		t.must(t.post("/nodes/"+n.ID+"/leave", nil))
	}
}

func awaitExit(t *trial, deadline time.Time, nodes []*cluster.Node) {
	for _, n := range nodes {
		t.must(t.within(time.Until(deadline), n.WaitExit))
	}
}
