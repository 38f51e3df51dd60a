package node

import (
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/admission"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/membership"
	"github.com/skshohagmiah/clusterkit/topology"
)

// AnnounceRestart announces that this node will be down for at most ttl, and waits until other nodes
// have taken over its primary roles. A zero ttl withdraws the announcement. AnnounceRestart returns
// topology.ErrConflict if the cluster cannot spare the node now.
func (n *Node) AnnounceRestart(ctx context.Context, ttl time.Duration) error {
	id := n.config.NodeID
	if err := n.Operate(ctx, fsm.ExpectRestart{Node: id, TTL: ttl}); err != nil || ttl == 0 {
		return err
	}
	remaining := 0
	return n.awaitTopology(ctx, func(t *topology.Topology) (bool, error) {
		remaining = membership.CountTransferablePrimaries(t, id)
		return remaining == 0, nil
	}, func() string { return fmt.Sprintf("this node still leads %d partitions", remaining) })
}

// SafeToStop reports whether the cluster would keep all partitions and its Raft quorum if the given
// node stopped now. It treats nodes that have announced a restart as already stopped.
func (n *Node) SafeToStop(nodeID string) topology.StopCheck {
	t := n.Topology()
	check := t.SafeToStop(nodeID)
	m := n.member.Load()
	if m == nil || t.Node(nodeID) == nil {
		return check
	}
	if !n.hasLease() {
		check.Safe = false
		check.Reasons = append(check.Reasons, "this node reaches no quorum: its view of the other nodes may be stale")
	}
	if risk := admission.StopQuorumRisk(t, m.store.Voters(), nodeID); risk != "" {
		check.Safe = false
		check.Reasons = append(check.Reasons, risk)
	}
	return check
}
