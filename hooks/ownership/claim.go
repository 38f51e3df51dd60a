package ownership

import (
	"context"
	"errors"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// ErrNotOwner is the reason why a job or a request cannot begin on this node. Clients see it, so it names no node.
var ErrNotOwner = errors.New("the partition of the key has no primary")

// Claim is the ownership under which a job or a routed request has begun. It is immutable.
//
// Suppose that a request for the key "lobby" begins while this node is the primary of partition-3. Its claim survives
// a split, because the key stays on this node. It does not survive a failover, even if the partition returns later.
// A claim stops nothing by itself: package workload asks it when to cancel the work.
type Claim struct {
	// Token is the partition's fencing token when the work began.
	Token Token
	// Registration is the result of Manager.Registration at that time.
	Registration uint64
	// PartitionCount is the number of partitions at that time.
	PartitionCount int

	manager *Manager
	key     string // "" for work on a whole partition, such as a job
	isJob   bool
}

// Claim returns the claim for work that begins now, and the current record of its partition. A route passes a key that
// is not empty. A job, a function or a query passes the index of a partition that exists. A singleton passes neither,
// and gets its home.
//
// Claim does not block. It fails if this node does not own the partition, if its hooks have not promoted the store, or
// if the topology does not list the workload for this node yet.
func (m *Manager) Claim(
	ctx context.Context, w topology.Workload, key string, partition int,
) (Claim, *topology.Partition, error) {
	v := m.view.Load()
	// A move enters StageRelease only if the node's record has a workload.
	if v == nil || m.lifetime.Err() != nil || !v.topology.Node(v.nodeID).Declares(w) {
		return Claim{}, nil, ErrNotOwner
	}
	if w.Kind == topology.WorkloadSingleton {
		partition = v.topology.SingletonHome(w.Name).Index
	}
	p := v.partitionFor(key, partition)
	if v.roles[p.Index] != rolePrimary || !v.mayBegin(w, p.Index) {
		return Claim{}, nil, ErrNotOwner
	}
	if !m.isPromoted(ctx, v, p.Index) {
		return Claim{}, nil, errNotPromoted
	}
	return Claim{
		Token: Token{PartitionID: p.ID, Partition: p.Index, Epoch: p.Epoch}, Registration: v.registration,
		manager: m, key: key, PartitionCount: len(v.roles), isJob: w.Kind != topology.WorkloadRoute,
	}, p, nil
}

// partitionFor returns the partition of key, or that with the given index if key is "".
func (v *view) partitionFor(key string, index int) *topology.Partition {
	if key != "" {
		return v.partitionOf(key)
	}
	return v.topology.Partitions[index]
}

// Uses reports whether the work may touch keys of a partition of the published topology. That may be a partition
// which has been split from the claimed one.
func (c *Claim) Uses(partition int) bool {
	return partition%c.PartitionCount == c.Token.Partition &&
		(c.key == "" || c.manager.view.Load().partitionOf(c.key).Index == partition)
}

// Survives reports whether the published topology lets the work continue. It also needs Manager.AllowsWork.
//
// A request ignores the epoch. Within one registration, only a release lets another node become the primary. Any other
// new epoch, such as that of a split, leaves the key on this node. A job has a token, so it must restart.
func (c *Claim) Survives() bool {
	v := c.manager.view.Load()
	p := v.partitionFor(c.key, c.Token.Partition)
	if v.registration != c.Registration || p.Primary != v.nodeID {
		return false
	}
	return !c.isJob || p.Epoch == c.Token.Epoch
}

// HasLease reports whether the node has a lease for the claim, which proves that no other node has become the owner.
func (c *Claim) HasLease() bool {
	v := c.manager.view.Load()
	return v.registration == c.Registration && v.hasLease()
}
