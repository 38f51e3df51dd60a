package node

import (
	"context"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// TestANodeThatGetsNoFullPackets is alive to whoever asks it little. It is replaced,
// whether it follows or leads, does not come back while that lasts, and does then.
func TestANodeThatGetsNoFullPackets(t *testing.T) {
	for _, leads := range []bool{false, true} {
		virtual(t, func(t *testing.T, l *lab) { choke(t, l, leads) })
	}
}

func choke(t *testing.T, l *lab, leads bool) {
	nodes := l.cluster(t, 4)
	var choked *Node
	var others []*Node
	for _, c := range nodes {
		if _, leading := c.member.Load().store.Leading(); leading == leads && choked == nil {
			choked = c
		} else {
			others = append(others, c)
		}
	}
	id := choked.ID()
	l.network.SetRoom("10.0.0."+id[len(id)-1:], 1300)
	without := func(top *topology.Topology) bool {
		for _, p := range top.Partitions {
			if p.Primary == "" || p.Primary == id {
				return false
			}
		}
		return top.Node(id).State != topology.NodeActive
	}
	for _, c := range others {
		await(t, c, "the others to go on without it", without)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	for range 50 {
		time.Sleep(200 * time.Millisecond)
		if !without(others[0].Topology()) {
			t.Fatalf("it is back although it gets no full packets: %+v", others[0].Topology().Node(id))
		}
	}
	if err := others[0].Operate(ctx, topology.PutData{Key: "k", Value: []byte("v")}); ctx.Err() == nil && err != nil {
		t.Errorf("a write meanwhile: %v", err)
	}
	l.network.Heal()
	for _, c := range nodes {
		await(t, c, "it to be back", func(top *topology.Topology) bool {
			return top.Node(id).State == topology.NodeActive
		})
	}
}
