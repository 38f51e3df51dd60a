package fsm

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// singletonCluster has one node, which is the primary of all partitions.
type singletonCluster struct {
	t    *testing.T
	topo *topology.Topology
	node topology.Node
}

func newSingletonCluster(t *testing.T, partitions int) *singletonCluster {
	c := &singletonCluster{t: t, topo: &topology.Topology{}, node: topology.Node{ID: "a", UUID: "a"}}
	config := topology.Config{ClusterName: "c", PartitionCount: partitions, ReplicationFactor: 1}
	c.apply(Bootstrap{ClusterID: "c", Hash: "xxhash64", Config: config})
	c.restart()
	for i := range partitions {
		c.apply(Place{Partition: i, Replicas: []string{"a"}})
	}
	return c
}

func (c *singletonCluster) apply(command Command) {
	c.t.Helper()
	next, outcomes := Apply(c.topo, c.topo.Version+1, Entry{Commands: []Command{command}})
	if err := Check(next); err != nil || !outcomes[0].Changed() {
		c.t.Fatalf("%+v: %+v, %v", command, outcomes[0], err)
	}
	c.topo = next
}

// restart registers a new process that declares the given singletons.
func (c *singletonCluster) restart(names ...string) {
	c.t.Helper()
	c.node.Incarnation++
	c.node.Workloads = nil
	c.declare(names...)
}

func (c *singletonCluster) declare(names ...string) {
	c.t.Helper()
	for _, name := range names {
		c.node.Workloads = append(c.node.Workloads, topology.Singleton{Name: name}.Workload())
	}
	c.apply(RegisterNode{Node: c.node})
}

// residents returns the number of singletons in each partition, in ascending order.
func (c *singletonCluster) residents() []int {
	counts := make([]int, len(c.topo.Partitions))
	for _, s := range c.topo.Singletons {
		counts[s.Home]++
	}
	slices.Sort(counts)
	return counts
}

func singletonNames(count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprint("job-", i))
	}
	return names
}

func TestSingletons_ShareAHomeOnlyIfThereAreTooFewPartitions(t *testing.T) {
	c := newSingletonCluster(t, 8)
	homes := make(map[string]int)
	for i, name := range singletonNames(20) {
		c.declare(name)
		homes[name] = c.topo.SingletonHome(name).Index
		if counts := c.residents(); counts[len(counts)-1]-counts[0] > 1 {
			t.Fatalf("the homes of %d singletons have %v", i+1, counts)
		}
	}
	c.restart(singletonNames(20)...)
	for name, want := range homes {
		if got := c.topo.SingletonHome(name).Index; got != want {
			t.Errorf("%s has gone from partition %d to %d", name, want, got)
		}
	}
}

func TestSingletons_SplitSeparatesThoseThatShareAHome(t *testing.T) {
	c := newSingletonCluster(t, 2)
	c.declare(singletonNames(4)...)
	before := c.topo
	c.apply(Split{Count: 4, CapableNodes: map[string]uint64{"a": 1}})
	for _, p := range c.topo.Partitions {
		c.apply(Ack{Partition: p.Index, Node: "a", Incarnation: 1, Session: p.Move.Session, Step: AckRevoked})
	}
	if counts := c.residents(); !slices.Equal(counts, []int{1, 1, 1, 1}) {
		t.Errorf("the homes have %v singletons", counts)
	}
	for _, s := range before.Singletons {
		old, home := before.SingletonHome(s.Name), c.topo.SingletonHome(s.Name)
		if home.Index%2 != old.Index || home.Epoch <= old.Epoch {
			t.Errorf("%s has gone from %+v to %+v", s.Name, old, home)
		}
	}
}

func TestSingletons_TokenRisesWhenAForgottenNameReturnsToAnotherHome(t *testing.T) {
	c := newSingletonCluster(t, 2)
	c.declare("billing")
	old := c.topo.SingletonHome("billing")
	old.Epoch += 100 // The role of this partition has moved often.
	registration := c.topo.Node("a").StateIndex
	c.restart()
	c.apply(EndStraggler{Node: "a", Registration: registration})
	if len(c.topo.Singletons) > 0 {
		t.Fatalf("no node declares %v", c.topo.Singletons)
	}
	for _, name := range singletonNames(20) {
		if chooseHome(c.topo, name, []int{0, 0}).Index == old.Index {
			c.declare(name)
			break
		}
	}
	c.declare("billing")
	if home := c.topo.SingletonHome("billing"); home.Index == old.Index || home.Epoch <= old.Epoch {
		t.Errorf("the singleton has gone from %+v to %+v, want another home in a higher epoch", old, home)
	}
}

func TestSingletons_KeepTheirHomesWhileAProcessMayRunThem(t *testing.T) {
	c := newSingletonCluster(t, 2)
	c.node.RideThrough = time.Second
	c.restart("billing")
	registration := c.topo.Node("a").StateIndex

	delayed := c.node
	delayed.Workloads, delayed.Zone = nil, "other"
	c.apply(RegisterNode{Node: delayed})
	if c.topo.SingletonHome("billing") == nil {
		t.Fatal("a delayed registration has taken the home")
	}
	c.restart()
	if c.topo.SingletonHome("billing") == nil {
		t.Fatal("the singleton of a straggler has no home")
	}
	c.apply(EndStraggler{Node: "a", Registration: registration})
	if c.topo.SingletonHome("billing") != nil {
		t.Error("the singleton keeps its home after the straggler has ended")
	}
}
