package hold

import (
	"context"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// Claim is the ownership under which a job, a call or a routed request has begun. It is immutable.
//
// Suppose that a request for the key "lobby" begins while this node is the primary of partition-3. Its claim survives
// a split, because the key stays on this node. It does not survive a failover, even if the partition returns later.
//
// A registration never returns once it has ended. So if it is still the same after another lookup, it also was
// during that lookup.
type Claim struct {
	// Token is the partition's fencing token when the work began.
	Token ownership.Token
	// Registration is the result of ownership.Manager.Registration at that time.
	Registration uint64
	// PartitionCount is the number of partitions at that time.
	PartitionCount int

	set   *Set
	key   string // "" for work on a whole partition, such as a job
	isJob bool
}

// claim returns the claim for work that begins now, and the current record of its partition. A route passes a key that
// is not empty. A job, a function or a query passes the index of a partition that exists. A singleton passes neither,
// and gets its home.
func (s *Set) claim(
	ctx context.Context, w topology.Workload, key string, index int,
) (Claim, *topology.Partition, error) {
	t, p, err := s.ownership.Claim(ctx, w, func(t *topology.Topology) *topology.Partition {
		if w.Kind == topology.WorkloadSingleton {
			return t.SingletonHome(w.Name)
		}
		return partitionFor(t, key, index)
	})
	if err != nil {
		return Claim{}, nil, err
	}
	return Claim{
		Token:        ownership.Token{PartitionID: p.ID, Partition: p.Index, Epoch: p.Epoch},
		Registration: t.Node(s.nodeID).StateIndex, PartitionCount: len(t.Partitions),
		set: s, key: key, isJob: w.Kind != topology.WorkloadRoute,
	}, p, nil
}

// partitionFor returns the partition of key, or that with the given index if key is "".
func partitionFor(t *topology.Topology, key string, index int) *topology.Partition {
	if key != "" {
		locator := Locator(t, len(t.Partitions))
		index = locator.Locate(key)
	}
	return t.Partitions[index]
}

// Uses reports whether the work may touch keys of a partition of the published topology. That may be a partition
// which has been split from the claimed one.
func (c *Claim) Uses(partition int) bool {
	return partition%c.PartitionCount == c.Token.Partition &&
		(c.key == "" || partitionFor(c.set.ownership.Topology(), c.key, 0).Index == partition)
}

// Survives reports whether the published topology lets the work continue. It also needs ownership.Manager.AllowsWork.
//
// A request ignores the epoch. Within one registration, only a release lets another node become the primary. Any other
// new epoch, such as that of a split, leaves the key on this node. A job has a token, so it must restart.
func (c *Claim) Survives() bool {
	p := partitionFor(c.set.ownership.Topology(), c.key, c.Token.Partition)
	return p.Primary == c.set.nodeID && (!c.isJob || p.Epoch == c.Token.Epoch) &&
		c.set.ownership.Registration() == c.Registration
}

// HasLease reports whether the node has a lease for the claim, which proves that no other node has become the owner.
func (c *Claim) HasLease() bool {
	return c.set.ownership.HasRequiredLease() && c.set.ownership.Registration() == c.Registration
}
