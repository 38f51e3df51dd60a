package node

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/topology"
)

// discoveryDelay is how long a node lets gossip find a member before it searches for one itself.
// The delay doubles after each search.
const discoveryDelay = 300 * time.Millisecond

// unappliedRecords caches the node records of log entries that are not applied yet.
// A restarted node applies no entries until a leader contacts it.
type unappliedRecords struct {
	byUUID    map[string]*topology.Node
	lastIndex uint64 // the log's last index when byUUID was read
}

// refresh reads the log again if it has changed.
func (u *unappliedRecords) refresh(store *raftstore.Store) {
	if last := store.LastIndex(); last != u.lastIndex {
		u.byUUID = store.UnappliedNodes()
		u.lastIndex = last
	}
}

// discoverPeers searches for gossip seeds until a live peer is known or ctx is canceled. Gossip
// alone may find none, because all peers may have changed their addresses while this node was down.
func (m *member) discoverPeers(ctx context.Context, unapplied *unappliedRecords) {
	for delay := discoveryDelay; wakeup.Sleep(ctx, delay) && m.nextLivePeer() == ""; delay *= 2 {
		unapplied.refresh(m.store)
		m.joiner.RequestSeeds(ctx, m.client, m.candidateServerAddrs(unapplied), m.gossip.AddSeeds)
	}
}

// candidateServerAddrs returns the set of addresses at which the other Raft servers may be listening.
func (m *member) candidateServerAddrs(unapplied *unappliedRecords) []string {
	addrs := make(map[string]bool)
	for _, server := range m.store.Servers() {
		if server.UUID == m.record.UUID {
			continue
		}
		addrs[m.serverAddr(server)] = true
		if n, ok := unapplied.byUUID[server.UUID]; ok {
			addrs[n.RaftAddr] = true
		}
	}
	return slices.Collect(maps.Keys(addrs))
}

// serverAddr returns the latest known address of a Raft server.
// The Raft configuration holds only the address that the server had when it was added.
func (m *member) serverAddr(server raftstore.Server) string {
	if addr, ok := m.resolveRaftAddr(server.UUID); ok {
		return addr
	}
	return server.Address
}

// resolveRaftAddr returns a node's RaftAddr from gossip if the node is alive, or else from the topology.
func (m *member) resolveRaftAddr(uuid string) (string, bool) {
	if peer, ok := m.gossip.Member(uuid); ok && peer.State == fsm.MemberAlive {
		return peer.RaftAddr, true
	}
	if n := m.topology().NodeByUUID(uuid); n != nil {
		return n.RaftAddr, true
	}
	return "", false
}

// hasMoved reports whether gossip knows the node to be alive at a RaftAddr other than addr.
func (m *member) hasMoved(uuid, addr string) bool {
	peer, ok := m.gossip.Member(uuid)
	return ok && peer.State == fsm.MemberAlive && peer.RaftAddr != addr
}

// nextLivePeer returns the RaftAddr of a peer that gossip reports as alive, or "" if there is none.
// Successive calls rotate through the peers.
func (m *member) nextLivePeer() string {
	var addrs []string
	for _, peer := range m.gossip.Members() {
		if peer.State == fsm.MemberAlive && peer.UUID != m.record.UUID {
			addrs = append(addrs, peer.RaftAddr)
		}
	}
	if len(addrs) == 0 {
		return ""
	}
	return addrs[m.peerCursor.Add(1)%uint64(len(addrs))]
}
