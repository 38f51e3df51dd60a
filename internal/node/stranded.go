package node

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
)

const (
	// strandedAfter is how long a node that starts must have seen no other member
	// to be stranded; who can be reached is found sooner.
	strandedAfter = 2 * time.Second
	// strandedEvery is how often it looks, until it is a member.
	strandedEvery = 100 * time.Millisecond
)

// watchStranded notes, until this node is a member for the first time, whether it
// is one of InitialMembers that finds no other. Such a node is ready: orchestrators
// start the next one, and give a node's name an address, only when the one before
// is ready, so that all would wait for each other for ever.
func (n *Node) watchStranded(ctx context.Context) error {
	defer n.stranded.Store(false)
	seen := time.Now() // when another member was seen last
	for wakeup.Sleep(ctx, strandedEvery) {
		m := n.member.Load()
		if m != nil {
			if leader, _ := m.store.Leader(); leader != "" && m.registered(n.Topology()) {
				return nil
			}
			if m.anyMember() != "" && !n.stranded.Load() {
				seen = time.Now() // it stays stranded otherwise: its name must resolve until all have met
			}
		}
		n.stranded.Store(time.Since(seen) >= strandedAfter)
	}
	return nil
}
