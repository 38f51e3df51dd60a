package node

import (
	"errors"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestOneIdentityIsOneProcess starts a copy of a node's DataDir beside the node: a
// machine made of another's disk, or one that was given up while it ran. The later
// one is refused by name, and the first goes on undisturbed.
func TestOneIdentityIsOneProcess(t *testing.T) {
	for _, tc := range []struct {
		name           string
		original, copy int // how often each has been started since the copy was made, with this time
	}{
		{"as often started", 1, 1},
		{"the copy more often", 1, 2},
		{"the original more often", 2, 1},
	} {
		t.Run(tc.name, func(t *testing.T) {
			virtual(t, func(t *testing.T, l *lab) { twice(t, l, tc.original, tc.copy) })
		})
	}
}

func twice(t *testing.T, l *lab, original, copied int) {
	nodes := l.cluster(t, 3)
	o := optionsOf(nodes[2])
	o.JoinAddr, o.Logger = nodes[0].httpAddr, nil
	if err := nodes[2].Stop(); err != nil {
		t.Fatal(err)
	}
	other := o
	other.DataDir = t.TempDir()
	if err := os.CopyFS(other.DataDir, os.DirFS(o.DataDir)); err != nil {
		t.Fatal(err)
	}
	for range original - 1 {
		if err := start(t, o).Stop(); err != nil {
			t.Fatal(err)
		}
	}
	for range copied - 1 { // where nobody hears it
		alone := l.place(other)
		l.network.Isolate(host(t, create(t, alone)))
		if err := start(t, alone).Stop(); err != nil {
			t.Fatal(err)
		}
	}
	nodes[2] = start(t, o)
	whole := func(top *topology.Topology) bool { return top.Active("node-3") && healthy(top, 3) && even(top) }
	await(t, nodes[0], "the node to be back", whole)
	time.Sleep(time.Minute) // nothing is under way any more
	before := nodes[0].Topology()

	c := create(t, l.place(other))
	began := time.Now()
	err := c.Start()
	if err == nil {
		<-c.Done()
		err = c.Err()
	}
	at := nodes[2].config.RaftAddr
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), at) || time.Since(began) > 8*time.Second {
		t.Errorf("the copy ended after %v with %v; want one that names %s", time.Since(began), err, at)
	}
	time.Sleep(10 * time.Second)
	if now := nodes[0].Topology(); now.Version != before.Version || nodes[2].Err() != nil {
		t.Errorf("the first was disturbed: version %d after %d, %v", now.Version, before.Version, nodes[2].Err())
	}
}

// TestExchangedAddresses: an address belongs to whoever answers there with its
// identity. Nodes that come back at each other's find their places.
func TestExchangedAddresses(t *testing.T) {
	for _, tc := range []struct {
		name string
		who  []int // each comes back where the next one was
	}{{"all", []int{0, 1, 2}}, {"two", []int{1, 2}}} {
		t.Run(tc.name, func(t *testing.T) {
			virtual(t, func(t *testing.T, l *lab) { exchange(t, l, tc.who) })
		})
	}
}

func exchange(t *testing.T, l *lab, who []int) {
	nodes := l.cluster(t, 3)
	var were []config.Options
	for _, i := range who {
		were = append(were, optionsOf(nodes[i]))
		l.network.Host(host(t, nodes[i])).Crash()
		_ = nodes[i].Stop() // it cannot take its leave
	}
	began := time.Now()
	ended := make(chan error, len(who))
	for k, i := range who {
		o, at := were[k], were[(k+1)%len(who)]
		o.HTTPAddr, o.RaftAddr, o.GossipAddr, o.Network = at.HTTPAddr, at.RaftAddr, at.GossipAddr, at.Network
		o.JoinAddr, o.Bootstrap, o.Logger = "", false, nil
		nodes[i] = create(t, o)
		go func() { ended <- nodes[i].Start() }()
	}
	for range who {
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
	}
	l.found(t, nodes)
	if took := time.Since(began); took > 10*time.Second {
		t.Errorf("whole after %v", took)
	}
	for _, c := range nodes {
		if n := c.Topology().Node(c.ID()); n.State != topology.NodeActive || c.Err() != nil {
			t.Errorf("%s: %+v, %v", c.ID(), n, c.Err())
		}
	}
}

// TestAFounderWithoutItsDisk: after a power cut the others have no map yet, and
// belong to a cluster all the same. The founder, whose disk is lost, founds none.
func TestAFounderWithoutItsDisk(t *testing.T) {
	virtual(t, func(t *testing.T, l *lab) {
		members := []string{"node-1=10.0.0.1:8080", "node-2=10.0.0.2:8080", "node-3=10.0.0.3:8080"}
		nodes := make([]*Node, 3)
		var were [3]config.Options
		for i := range nodes {
			were[i] = l.place(config.Options{NodeID: members[i][:6], InitialMembers: members, DataDir: t.TempDir()})
		}
		begin := func() {
			var starting sync.WaitGroup
			for i, o := range were {
				nodes[i] = create(t, o)
				starting.Go(func() {
					if err := nodes[i].Start(); err != nil {
						t.Error(err)
					}
				})
			}
			starting.Wait()
			l.found(t, nodes)
		}
		begin()
		id := nodes[1].Topology().ClusterID
		for _, c := range nodes {
			l.network.Host(host(t, c)).Crash()
			_ = c.Stop() // it cannot take its leave
		}
		were[0].DataDir = t.TempDir()
		begin()
		for _, c := range nodes {
			if now := c.Topology().ClusterID; now != id {
				t.Errorf("%s is in cluster %s after %s", c.ID(), now, id)
			}
		}
	})
}
