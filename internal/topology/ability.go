package topology

// CanServe reports whether the node's replicas are usable: it is active, and has not reported that its store is down.
// Failovers and elections treat any other node as down, because the remaining replicas could not copy from it.
//
// It is the first of six decisions about the work that a node may take. For example, a cordoned node keeps its replicas
// and primary roles, but gets no new ones. The last two columns say what the node is about to do:
//
//	State          CanServe CanKeepReplicas CanTakeReplicas CanStayPrimary CanBecomePrimary CanVote Stays Draining
//	healthy        yes      yes             yes             yes            yes              yes     yes   -
//	has problems   yes      yes             yes             yes            yes              yes     yes   -
//	excluded       yes      yes             yes             yes            yes              yes     yes   -
//	doubted        yes      yes             yes             yes            yes              yes     yes   -
//	NonVoter       yes      yes             yes             yes            yes              -       yes   -
//	cordoned       yes      yes             -               yes            -                yes     yes   -
//	unfit          yes      yes             yes             -              -                yes     yes   -
//	disk slow      yes      yes             yes             -              -                yes     yes   -
//	disk stuck     yes      yes             yes             -              -                yes     yes   -
//	apply slow     yes      yes             yes             -              -                yes     yes   -
//	disk full      yes      yes             -               -              -                yes     yes   -
//	store down     -        yes             -               -              -                yes     yes   -
//	stopping       yes      yes             yes             -              -                -       -     -
//	ForwardOnly    yes      -               -               -              -                yes     yes   yes
//	told to drain  yes      -               -               -              -                -       yes   yes
//	told to leave  yes      -               -               -              -                -       yes   yes
//	down           -        -               -               -              -                -       -     -
//
// A node may be in several states. Each answer that differs from that of a healthy node then applies. "Doubted" and
// "unfit" are values of [Fitness], and [Node] explains the ways to be unwell. The topology only displays an exclusion:
// the planner withholds the replicas itself. For one partition, see [Topology.LacksStoreFor] and [Topology.Penalty].
func (n *Node) CanServe() bool { return n.State == NodeActive && n.Impairment != ImpairmentStoreDown }

// CanKeepReplicas reports whether the node's replicas may remain on it: it is active and not draining.
func (n *Node) CanKeepReplicas() bool { return n.State == NodeActive && !n.Draining() }

// CanTakeReplicas reports whether the node can be assigned new replicas. A node that is about to restart keeps its
// share of the placement, so the planner also asks [Node.Stays] before it starts a copy.
func (n *Node) CanTakeReplicas() bool {
	return n.CanKeepReplicas() && n.CanServe() && n.Intent == IntentNone && n.Impairment != ImpairmentDiskFull
}

// CanStayPrimary reports whether the node should keep its current primary roles.
func (n *Node) CanStayPrimary() bool {
	return n.CanKeepReplicas() && n.Stays() && !n.Suspension.IsUnfit()
}

// CanBecomePrimary reports whether the node should be assigned new primary roles. A failover prefers such a node, but
// settles for one that [Node.CanServe].
func (n *Node) CanBecomePrimary() bool { return n.CanTakeReplicas() && n.CanStayPrimary() }

// CanVote reports whether the node could take over a Raft vote.
func (n *Node) CanVote() bool { return n.Stays() && !n.NonVoter && !n.DrainRequested() }

// Stays reports whether the node is active, and has not announced a stop.
func (n *Node) Stays() bool { return n.State == NodeActive && n.RestartTTL == 0 }

// Draining reports whether the node should hold no replicas, because an operator has asked for that or because it is
// ForwardOnly. To placement, a node that only forwards is a node whose drain never ends: it gets no replicas, and
// gives up those that it has once their partitions can spare them.
func (n *Node) Draining() bool { return n.ForwardOnly || n.DrainRequested() }
