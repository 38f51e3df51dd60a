package gossip

import (
	"context"
	"net"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// reprobeAttempts is the number of failed pings after which an incarnation counts as dead.
const reprobeAttempts = 3

// runReprobes pings a node's current incarnation as soon as another one appears, until ctx is canceled.
// Normally the node has restarted, and regular probes would take seconds longer to declare the old
// incarnation dead. Both can be alive if someone copied the data directory.
func (g *Gossip) runReprobes(ctx context.Context) {
	for wakeup.Wait(ctx, g.reprobe) {
		var probes sync.WaitGroup
		for _, m := range g.contestedMembers() {
			probes.Go(func() {
				if g.mayBeAlive(ctx, m) || ctx.Err() != nil {
					return
				}
				m.State = topology.MemberDead
				g.update(func(t *table) bool { return t.observe(m) })
			})
		}
		probes.Wait()
	}
}

// contestedMembers returns the live incarnations that another incarnation is waiting to replace.
func (g *Gossip) contestedMembers() []topology.Member {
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

// mayBeAlive pings the incarnation m. It returns false only if every attempt failed.
func (g *Gossip) mayBeAlive(ctx context.Context, m topology.Member) bool {
	addr, err := net.ResolveUDPAddr("udp", m.GossipAddr)
	for range reprobeAttempts {
		if err != nil || ctx.Err() != nil {
			return true // inconclusive
		}
		if _, pingErr := g.list.Ping(memberName(m.UUID, m.Incarnation), addr); pingErr == nil {
			return true
		}
	}
	return false
}
