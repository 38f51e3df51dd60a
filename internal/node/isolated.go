package node

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// isolationTimeout is how long a starting node must see no peer to count as isolated.
	// It finds reachable peers sooner than that.
	isolationTimeout = 2 * time.Second
	// isolationPollInterval is how often a starting node checks for peers.
	isolationPollInterval = 100 * time.Millisecond
)

// watchIsolation tracks whether a node in InitialMembers is isolated, until it first becomes a member.
//
// An isolated node reports itself as ready. An orchestrator may start the next node, or publish a
// node's DNS name, only after that node is ready. Without this exception, the nodes would deadlock.
func (n *Node) watchIsolation(ctx context.Context) error {
	isolated := &n.readiness.isolated
	defer isolated.Store(false)
	lastSawPeer := time.Now()
	for wakeup.Sleep(ctx, isolationPollInterval) {
		if m := n.member.Load(); m != nil {
			if leader, _ := m.store.Leader(); leader != "" && m.isRegistered(n.Topology()) {
				return nil
			}
			// An isolated node keeps that status when it sees a peer. Its DNS name must stay
			// published until the cluster has formed.
			if m.peers.nextLivePeer() != "" && !isolated.Load() {
				lastSawPeer = time.Now()
			}
		}
		isolated.Store(time.Since(lastSawPeer) >= isolationTimeout)
	}
	return nil
}
