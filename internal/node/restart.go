package node

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/topology"
)

// AnnounceRestart announces that this node is about to restart and will be away for at most
// ttl.
func (n *Node) AnnounceRestart(ctx context.Context, ttl time.Duration) error {
	id := n.config.NodeID
	if err := n.Operate(ctx, topology.ExpectRestart{Node: id, TTL: ttl}); err != nil || ttl == 0 {
		return err
	}
	left := 0
	return n.await(ctx, func(t *topology.Topology) (bool, error) {
		left = led(t, id)
		return left == 0, nil
	}, func() string { return fmt.Sprintf("this node still leads %d partitions", left) })
}

// approveRestart decides, on the leader, whether the cluster can do without the node for a
// while; ErrConflict says why not. Otherwise decided must be called when the
// announcement is committed, or has failed: one is decided on at a time, each by what
// the one before has changed.
func (m *member) approveRestart(ctx context.Context, a topology.ExpectRestart) (decided func(), err error) {
	select {
	case m.deciding <- struct{}{}:
		decided = func() { <-m.deciding }
	case <-ctx.Done():
		return nil, topology.OutcomeUnavailable.Errorf("another restart is being decided on: %w", ctx.Err())
	}
	t := m.store.Topology()
	if n := t.Node(a.Node); a.Anyway || n == nil || n.Restart != 0 {
		return decided, nil
	}
	s := t.SafeToRestart(a.Node)
	// Of an even number one gives its vote up before it goes.
	voters, left, votes := m.votersWithout(t, a.Node)
	if votes && voters > 1 && left < (voters+1)/2 {
		s.Reasons = append(s.Reasons, noQuorum(left, voters))
	}
	if len(s.Reasons) == 0 {
		return decided, nil
	}
	decided()
	return nil, topology.OutcomeConflict.Errorf("%s", strings.Join(s.Reasons, "; "))
}

// votersWithout counts the Raft voters, and those that are left without the node
// and without those that are away or about to restart. votes tells whether it is one.
func (m *member) votersWithout(t *topology.Topology, node string) (voters, left int, votes bool) {
	for _, uuid := range m.store.Voters() {
		voters++
		switch n := t.NodeByUUID(uuid); {
		case n == nil || n.State != topology.NodeActive:
		case n.ID == node:
			votes = true
		case n.Restart == 0:
			left++
		}
	}
	return voters, left, votes
}

func noQuorum(left, voters int) string {
	return fmt.Sprintf("%d of %d Raft voters would be left: no quorum", left, voters)
}

// SafeToStop says whether the cluster keeps every partition, and its Raft quorum, when the
// node stops now, beside those that have announced a restart.
func (n *Node) SafeToStop(nodeID string) topology.Safety {
	t := n.Topology()
	s := t.SafeToStop(nodeID)
	m := n.member.Load()
	if m == nil || t.Node(nodeID) == nil {
		return s
	}
	if !n.inTouch() {
		s.Safe = false
		s.Reasons = append(s.Reasons, "this node reaches no quorum: it cannot say who else runs")
	}
	if voters, left, votes := m.votersWithout(t, nodeID); votes && voters > 1 && left < voters/2+1 {
		s.Safe = false
		s.Reasons = append(s.Reasons, noQuorum(left, voters))
	}
	return s
}
