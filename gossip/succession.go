package gossip

import (
	"context"
	"net"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// askAgain is how often a run is asked whether it is there, before it is taken for dead.
const askAgain = 3

// succession asks the runs of nodes that are back already whether they are there still, until
// ctx ends. A copied disk makes two that are. Gossip's own probes would find out seconds later.
func (g *Gossip) succession(ctx context.Context) {
	for wakeup.Wait(ctx, g.succeeded) {
		var asked sync.WaitGroup
		for _, m := range g.waitedFor() {
			asked.Go(func() {
				if g.answers(ctx, m) || ctx.Err() != nil {
					return
				}
				m.State = topology.MemberDead
				g.update(func(t *table) bool { return t.heard(m) })
			})
		}
		asked.Wait()
	}
}

// waitedFor returns the runs for whose end another run of their node waits.
func (g *Gossip) waitedFor() []topology.Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	var out []topology.Member
	for _, r := range g.table.rows {
		if r.contested() {
			out = append(out, r.member)
		}
	}
	return out
}

// answers reports whether this very run answers at its address.
func (g *Gossip) answers(ctx context.Context, m topology.Member) bool {
	addr, err := net.ResolveUDPAddr("udp", m.GossipAddr)
	for range askAgain {
		if err != nil || ctx.Err() != nil {
			return true // nothing is known
		}
		if _, failed := g.list.Ping(memberName(m.UUID, m.Incarnation), addr); failed == nil {
			return true
		}
	}
	return false
}
