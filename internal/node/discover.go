package node

import (
	"context"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Gossip finds the members of a node that starts: by the addresses that its
// options and its topology name. But a node that was away knows no topology
// before a leader talks to it, and everybody may have moved since.

// seekAfter is the pause before members are looked for: gossip may find some. The
// next one is twice as long.
const seekAfter = 300 * time.Millisecond

// logAhead is what the log says of nodes beyond the applied topology: see raftstore.Ahead.
type logAhead struct {
	records map[string]*topology.Node // by UUID
	index   uint64                    // of the log when it was read
	leaving bool                      // see toldToLeave
}

// discover looks for members until one is known, or ctx ends.
func (m *member) discover(ctx context.Context, ahead *logAhead) {
	for pause := seekAfter; wakeup.Sleep(ctx, pause) && m.anyMember() == ""; pause *= 2 {
		m.askForSeeds(ctx, ahead)
	}
}

// askForSeeds asks everybody who may be a member where it gossips: the Raft servers, at
// every address that this node's log has for them, and whom the options name.
// The addresses of nodes that are gone may swallow what is sent to them, so that
// all are asked at once, and each answer counts at once.
func (m *member) askForSeeds(ctx context.Context, ahead *logAhead) {
	ahead.refresh(m.store)
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var asked sync.WaitGroup
	defer asked.Wait()
	for addr := range m.serverAddrs(ahead) {
		asked.Go(func() {
			if id, err := m.client.Identity(ctx, addr); err == nil && id.GossipAddr != "" {
				m.gossip.AddSeeds([]string{id.GossipAddr})
			}
		})
	}
	for _, addr := range m.config.Entrances() {
		asked.Go(func() {
			// Asked of one that has no map either. Gossip itself refuses other clusters.
			if e, err := m.entrance(ctx, addr); err == nil {
				m.gossip.AddSeeds(e.GossipAddrs)
			}
		})
	}
}

// refresh reads the log again if it has changed.
func (a *logAhead) refresh(store *raftstore.Store) {
	if last := store.LastIndex(); last != a.index {
		a.records, a.index = store.Ahead(), last
	}
}

// toldToLeave reports whether this node was told to leave, as far as it knows: after a start
// by its log alone. It remembers that when the others have removed its record.
func (m *member) toldToLeave(ahead *logAhead) bool {
	ahead.refresh(m.store)
	if n, ok := ahead.records[m.record.UUID]; ok {
		ahead.leaving = n.Intent == topology.IntentLeave && !m.identity.LeftSince(n.Incarnation)
	} else if n := m.Topology().NodeByUUID(m.record.UUID); n != nil {
		ahead.leaving = n.Intent == topology.IntentLeave
	}
	return ahead.leaving
}

// serverAddrs returns the addresses at which other Raft servers may be.
func (m *member) serverAddrs(ahead *logAhead) map[string]bool {
	addrs := make(map[string]bool)
	for _, server := range m.store.Servers() {
		if server.UUID == m.record.UUID {
			continue
		}
		addrs[m.addressOf(server)] = true
		if n, ok := ahead.records[server.UUID]; ok {
			addrs[n.RaftAddr] = true
		}
	}
	return addrs
}

// addressOf returns where a Raft server is now, as far as this node knows: the
// Raft configuration keeps the address that the server first had.
func (m *member) addressOf(s raftstore.Server) string {
	if addr, known := m.resolve(s.UUID); known {
		return addr
	}
	return s.Address
}
