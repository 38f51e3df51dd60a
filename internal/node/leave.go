package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// Leave takes this node out of the cluster for good.
func (n *Node) Leave(ctx context.Context) error {
	id := n.config.NodeID
	if err := n.Operate(ctx, topology.SetIntent{Node: id, Intent: topology.IntentLeave}); err != nil {
		return err
	}
	err := n.awaitEmpty(ctx, id, nil)
	if errors.Is(err, topology.ErrConflict) {
		return fmt.Errorf("%w, by an operator or since every node was to leave: then Stop keeps the partitions on "+
			"disk", err)
	}
	if err != nil && !errors.Is(err, ErrStopped) {
		return err
	}
	select {
	case <-n.done:
	case <-ctx.Done():
		return fmt.Errorf("clusterkit: this node holds nothing any more, and its record is still to be removed: %w",
			ctx.Err())
	}
	if err := n.Err(); !errors.Is(err, ErrLeft) {
		return err
	}
	return nil
}

// errStillVotes: the leader takes the vote of a node that leaves as soon as the
// others have a quorum without it.
var errStillVotes = errors.New("its vote is still needed: fewer than a majority of the other voters can be reached")

// leaveOrder is since when this node is told to leave, and since when it also holds
// nothing: from then on /ready says no.
type leaveOrder struct{ since, empty time.Time }

// leaveSettles is how old an order must be before a node without data goes: when
// all nodes are told to leave at once the orders are called off, and the first one
// must not be gone by then.
const leaveSettles = 2 * time.Second

// settled looks at the node's record, or nil, and reports whether the order counts
// and, if the node is empty, load balancers had the time to notice.
func (o *leaveOrder) settled(n *topology.Node, empty bool, withdraw time.Duration) bool {
	if n == nil || n.Intent != topology.IntentLeave {
		*o = leaveOrder{}
		return false
	}
	now := time.Now()
	if o.since.IsZero() {
		o.since = now
	}
	if !empty {
		o.empty = time.Time{}
	} else if o.empty.IsZero() {
		o.empty = now
	}
	return now.Sub(o.since) >= leaveSettles && now.Sub(o.empty) >= withdraw
}

// left does the last steps for a node that is to go and holds nothing: its vote,
// the record, gossip. It reports whether the node has left, and logs what keeps it.
func (m *member) left(ctx context.Context) bool {
	if err := m.removeRecord(ctx); err != nil {
		if ctx.Err() == nil {
			m.logger.Info("this node is empty, and leaves as soon as it can", "error", err)
		}
		return false
	}
	m.stopHooks()
	m.gossip.Leave()
	return true
}

// leaving reports whether this node is to go and holds nothing.
func (m *member) leaving(t *topology.Topology) bool {
	n := t.Node(m.record.ID)
	return n != nil && n.UUID == m.record.UUID && n.Intent == topology.IntentLeave &&
		n.State == topology.NodeActive && !t.Holds(n.ID)
}

// removeRecord has this node's record removed. A node asks for
// that itself, and goes by the leader's answer: nobody replicates the log to it
// once it is removed. Before that it must have given its vote up (see
// raftstore.PlanVoters): the others could otherwise be left without a quorum.
func (m *member) removeRecord(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, registerTry)
	defer cancel()
	if m.store.IsVoter() {
		return errStillVotes
	}
	res, err := m.propose(ctx, topology.RemoveNode{Node: m.record.ID, UUID: m.record.UUID})
	if err = cmp.Or(err, res.Err()); errors.Is(err, topology.ErrNotFound) {
		return nil
	}
	return err
}

// hasLeft ends the node, and has its DataDir remember why.
func (m *member) hasLeft() error {
	why := fmt.Sprintf("%s has left the cluster %s for good, as it was told to", m.record.ID, m.identity.ClusterID())
	if err := m.identity.StayOut(why); err != nil {
		m.logger.Warn("cannot mark DataDir as left: the node will rejoin if it is restarted", "error", err)
	}
	return ErrLeft
}
