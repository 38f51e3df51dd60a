package node

import (
	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/topology"
)

// OnPartitionChange adds a hook of the plain form.
func (n *Node) OnPartitionChange(f hooks.ChangeFunc) {
	n.splitter.keeps()
	n.hooks.OnPartitionChange(f)
}

// OnTransition adds a hook.
func (n *Node) OnTransition(f hooks.TransitionFunc) {
	n.splitter.keeps()
	n.hooks.OnTransition(f)
}

// Events tells what happens to nodes and to the cluster: see hooks.On.
func (n *Node) Events() *hooks.Lifecycle { return n.lifecycle }

// OnPosition registers a function that says how far this node's copy of a partition reaches.
func (n *Node) OnPosition(f func(partition int) (epoch, sequence uint64)) {
	n.position.Store(&f)
}

// positions returns how far the copies reach that the topology asks this node for.
func (b *base) positions(t *topology.Topology) map[int]topology.Position {
	f := b.position.Load()
	if f == nil {
		return nil
	}
	out := make(map[int]topology.Position)
	for i, p := range t.Partitions {
		if p.Asks(b.config.NodeID) {
			at := topology.Position{Told: true}
			at.Epoch, at.Sequence = (*f)(i)
			out[i] = at
		}
	}
	return out
}
