package simnet

// Handle refers to a Network. It has no exported methods, so clustertest.Cluster embeds it without adding to
// the public API. The tests of this module then reach all faults of the cluster's network through Of.
type Handle interface{ simulatedNetwork() *Network }

func (n *Network) simulatedNetwork() *Network { return n }

// Of returns the Network of a *clustertest.Cluster.
func Of(cluster Handle) *Network { return cluster.simulatedNetwork() }
