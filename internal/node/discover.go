package node

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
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
		m.requestSeeds(ctx, unapplied)
	}
}

// requestSeeds requests gossip addresses from the Raft servers and from the nodes in the options.
// Requests to stale addresses can hang, so they all run concurrently and each response is used immediately.
func (m *member) requestSeeds(ctx context.Context, unapplied *unappliedRecords) {
	unapplied.refresh(m.store)
	ctx, cancel := context.WithTimeout(ctx, joinRequestTimeout)
	defer cancel()
	var requests sync.WaitGroup
	defer requests.Wait()
	for addr := range m.candidateServerAddrs(unapplied) {
		requests.Go(func() {
			identity, err := m.client.Identity(ctx, addr)
			if errors.Is(err, version.ErrIncompatible) {
				m.logIncompatiblePeer(addr, err)
			}
			if err == nil && identity.GossipAddr != "" {
				m.gossip.AddSeeds([]string{identity.GossipAddr})
			}
		})
	}
	for _, addr := range m.config.SeedAddrs() {
		requests.Go(func() {
			info, err := m.joiner.fetchJoinInfo(ctx, addr)
			if err != nil {
				return
			}
			// Accept seeds even from a node without a topology. Gossip rejects other clusters itself.
			m.gossip.AddSeeds(info.GossipAddrs)
			if err := checkClusterVersion(info, addr); err != nil && info.ClusterID == m.identity.ClusterID() {
				m.logIncompatiblePeer(addr, err)
			}
		})
	}
}

// logIncompatiblePeer explains once why this node may find no peers. Only the Raft leader can refuse a member, but
// the leader cannot reach it if a newer version has changed the protocols. The report may be unauthenticated, so the
// node keeps trying.
func (m *member) logIncompatiblePeer(addr string, err error) {
	m.incompatibleLogged.Do(func() {
		m.logger.Warn("a member reports an incompatible version", "addr", addr, "error", err)
	})
}

// candidateServerAddrs returns the set of addresses at which the other Raft servers may be listening.
func (m *member) candidateServerAddrs(unapplied *unappliedRecords) map[string]bool {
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
	return addrs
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
