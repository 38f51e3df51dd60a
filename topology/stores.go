package topology

import (
	"fmt"
	"slices"
)

// What the topology says of a replica it says of all stores of its node. A node that lacks one would
// call itself in-sync, and have nothing of it. So a store begins when every node has registered it,
// and from then on no node may register without it.

// Lacking returns a node, up or down, whose record does not name a store; nil when all do, and the
// store has begun. O(nodes).
func (t *Topology) Lacking(store string) *Node {
	for _, n := range t.Nodes {
		if !slices.Contains(n.Stores, store) {
			return n
		}
	}
	return nil
}

// begun returns the stores that all nodes have.
func (t *Topology) begun() (stores []string) {
	if len(t.Nodes) == 0 {
		return nil
	}
	for _, store := range t.Nodes[0].Stores {
		if t.Lacking(store) == nil {
			stores = append(stores, store)
		}
	}
	return stores
}

// Misfit says why n cannot register: it lacks a store that has begun, which the node that is returned
// has. A member may when all others are down: so a store is given up. Or the node that is returned runs
// without a store that n has begun. Otherwise both are nil.
func (t *Topology) Misfit(n *Node) (*Node, error) {
	for _, store := range n.Begun {
		for _, o := range t.Nodes {
			if o.UUID != n.UUID && o.State == NodeActive && !slices.Contains(o.Stores, store) {
				return o, fmt.Errorf("node %s keeps the store %q, which the program of node %s lacks: "+
					"stop that node, and declare the tables and logs that this one does", n.ID, store, o.ID)
			}
		}
	}
	member := t.NodeByUUID(n.UUID) != nil
	other := slices.IndexFunc(t.Nodes, func(o *Node) bool { return o.UUID != n.UUID && o.State == NodeActive })
	if member && other < 0 {
		return nil, nil
	}
	for _, store := range t.begun() {
		if !slices.Contains(n.Stores, store) {
			return t.Nodes[max(0, other)], fmt.Errorf("the cluster keeps the store %q, which the program of node %s "+
				"lacks: declare the tables and logs that the others do, or stop all nodes to give it up", store, n.ID)
		}
	}
	return nil, nil
}

// requireStores has all records name stores that a node has begun. It serves them whatever records say,
// which may be older than the field: a new node must not sleep beside it, nor one come back without them.
func (d *draft) requireStores(begun []string) {
	for _, store := range begun {
		for n := d.next.Lacking(store); n != nil; n = d.next.Lacking(store) {
			d.node(n).Stores = append(slices.Clip(n.Stores), store)
		}
	}
}

// beginStores gives all learners a new session if a store begins with this entry: what they have
// said of their copies, and is not committed yet, was said without it.
func (d *draft) beginStores() {
	if !d.ownNodes || !slices.ContainsFunc(d.next.begun(), func(s string) bool { return d.base.Lacking(s) != nil }) {
		return
	}
	for i, p := range d.next.Partitions {
		for k, r := range p.Replicas {
			if r.State == ReplicaLearner {
				d.partition(i).Replicas[k].Session = d.index
			}
		}
	}
}
