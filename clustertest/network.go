package clustertest

import (
	"slices"
	"time"
)

// Partition separates the given nodes from all others, in both directions, until Heal. They still reach each
// other. It replaces all earlier faults of the network, and does not wait for the failover.
func (c *Cluster[A]) Partition(nodes ...int) {
	c.Heal()
	c.mu.Lock()
	c.separated = slices.Compact(slices.Sorted(slices.Values(nodes)))
	c.mu.Unlock()
	c.cutSeparated()
}

// Cut drops all that one node sends to another, until Heal. The opposite direction still works.
// WaitHealthy does not expect a node to be down because of a cut.
func (c *Cluster[A]) Cut(from, to int) { c.network.Cut(nodeIP(from), nodeIP(to)) }

// Delay makes all that node i sends arrive later by d, until Heal, as if the node were in a distant region.
func (c *Cluster[A]) Delay(i int, d time.Duration) { c.network.SetSendDelay(nodeIP(i), d) }

// Heal ends all faults of the network. Use WaitHealthy to wait until the nodes have caught up.
func (c *Cluster[A]) Heal() {
	c.network.Heal()
	c.removeDelay()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.separated = nil
}

// cutSeparated cuts the links between the two sides of the network partition, including those of new nodes.
func (c *Cluster[A]) cutSeparated() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, inside := range c.separated {
		for outside := range c.processes {
			if !slices.Contains(c.separated, outside) {
				c.Cut(inside, outside)
				c.Cut(outside, inside)
			}
		}
	}
}

// isIsolated reports whether node i is on the smaller side of the network partition.
func (c *Cluster[A]) isIsolated(i int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	separatedAreMajority := 2*len(c.separated) > len(c.processes)
	return slices.Contains(c.separated, i) != separatedAreMajority
}
