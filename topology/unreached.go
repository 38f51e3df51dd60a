package topology

import (
	"slices"
	"strings"
)

// Unreached is a node to which others cannot deliver: it lives, and its store does not
// take what they send.
type Unreached struct {
	Node string `json:"node"`
	// By are the primaries whose writes its replicas lack, sorted.
	By []string `json:"by"`
}

// Unreached returns the nodes to which others cannot deliver, in the order of their IDs.
// It is said of a node as soon as its replicas were taken out of the in-sync set by most
// of the primaries whose partitions it holds, and until it has made up for all of it.
// Requests do not reach such a node either. O(partitions) when there is one.
func (t *Topology) Unreached() []Unreached {
	var out []Unreached
	for _, n := range t.Nodes {
		if n.Unreached && n.State == NodeActive {
			by, _ := t.missed(n.ID)
			out = append(out, Unreached{Node: n.ID, By: by})
		}
	}
	return out
}

// String says it to an operator, with the remedy.
func (u Unreached) String() string {
	return u.Node + " does not take the writes of " + strings.Join(u.By, ", ") +
		", and leads nothing meanwhile: open its services' ports to all nodes, or look why it is slow"
}

// missed returns the other primaries that have taken the node's replicas out, sorted, and
// counts all those whose partitions it holds.
func (t *Topology) missed(node string) (by []string, of int) {
	primaries := make(map[string]bool) // whether they have
	for _, p := range t.Partitions {
		if r := p.Replica(node); r != nil && p.Primary != "" && p.Primary != node {
			primaries[p.Primary] = primaries[p.Primary] || r.Missed
		}
	}
	for id, missed := range primaries {
		if missed {
			by = append(by, id)
		}
	}
	slices.Sort(by)
	return by, len(primaries)
}

// miss marks a node when most primaries cannot deliver to it.
func (d *draft) miss(node string) {
	n := d.next.Node(node)
	if n.Unreached || n.State != NodeActive {
		return
	}
	if by, of := d.next.missed(node); 2*len(by) > of {
		d.node(n).Unreached = true
	}
}

// reachAgain ends the marks of nodes that lack no write any more.
func (d *draft) reachAgain() {
	for _, n := range d.next.Nodes {
		if !n.Unreached || slices.ContainsFunc(d.next.Partitions, func(p *Partition) bool {
			r := p.Replica(n.ID)
			return r != nil && r.Missed
		}) {
			continue
		}
		d.node(n).Unreached = false
	}
}
