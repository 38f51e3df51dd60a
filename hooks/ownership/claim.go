package ownership

import (
	"context"
	"errors"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// ErrNotOwner is the reason why a job or a request cannot begin on this node. Clients see it, so it names no node.
var ErrNotOwner = errors.New("the partition of the key has no primary")

// Claim checks that a workload may begin now in the partition that locate finds in the published topology. It returns
// that topology, in which the node is active. Package workload decides when the work must end.
//
// Claim does not block. It fails if this node does not own the partition, if its hooks have not promoted the store, or
// if the topology does not list the workload for this node yet.
func (m *Manager) Claim(
	ctx context.Context, w topology.Workload, locate func(*topology.Topology) *topology.Partition,
) (*topology.Topology, *topology.Partition, error) {
	v := m.view.Load()
	// A move enters StageRelease only if the node's record has a workload.
	if v == nil || m.lifetime.Err() != nil || !v.topology.Node(v.nodeID).Declares(w) {
		return nil, nil, ErrNotOwner
	}
	p := locate(v.topology)
	// New work needs the lease itself. It may also have to wait for a former primary; see topology.Straggler.
	if !v.owns(p.Index) || !v.allowsWork() || v.topology.WorkWaitsFor(w.Kind, p.Index) != "" {
		return nil, nil, ErrNotOwner
	}
	if !m.isPromoted(ctx, v, p.Index) {
		return nil, nil, errNotPromoted
	}
	return v.topology, p, nil
}
