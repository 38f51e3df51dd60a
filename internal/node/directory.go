package node

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

// directory looks up the addresses, the IDs and the liveness of the other nodes. It is safe for concurrent use.
//
// No single source has them. The Raft configuration keeps the address at which a server was added. The topology has the
// registered one, but it advances only while there is a leader. After a full restart at new addresses, the voters
// must find each other before they can elect one. For an address, the directory therefore prefers gossip, then the
// topology, and then the Raft configuration. A stale result is safe, because a Raft connection names its receiver.
type directory struct {
	self     string // this node's UUID
	port     *peer.Port
	topology func() *topology.Topology // the topology that lookups use
	lifetime context.Context           // canceled when the node terminates

	// Gossip and Raft call the directory, so openGossip and openRaft set these fields later.
	gossip *gossip.Gossip
	store  *raftstore.Store
	// leases is nil at first, because Raft already runs when the node creates them.
	leases atomic.Pointer[lease.Leases]

	mu        sync.Mutex
	unapplied unappliedRecords // used by serverName; guarded by mu
}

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

// candidateServerAddrs returns the set of addresses at which members may be listening that gossip has not found.
func (d *directory) candidateServerAddrs(unapplied *unappliedRecords) []string {
	addrs := make(map[string]bool)
	for _, server := range d.store.Members() {
		if _, isAlive := d.liveAddr(server.UUID); isAlive || server.UUID == d.self {
			continue
		}
		addrs[d.serverAddr(server)] = true
		if n, ok := unapplied.byUUID[server.UUID]; ok {
			addrs[n.RaftAddr] = true
		}
	}
	return slices.Collect(maps.Keys(addrs))
}

// serverAddr returns the latest known address of a Raft server.
// The Raft configuration holds only the address that the server had when it was added.
func (d *directory) serverAddr(server raftstore.Server) string {
	if addr, ok := d.resolveRaftAddr(server.UUID); ok {
		return addr
	}
	return server.Address
}

// resolveRaftAddr returns the result of liveAddr, or else the node's RaftAddr in the topology.
func (d *directory) resolveRaftAddr(uuid string) (string, bool) {
	if addr, ok := d.liveAddr(uuid); ok {
		return addr, true
	}
	if n := d.topology().NodeByUUID(uuid); n != nil {
		return n.RaftAddr, true
	}
	return "", false
}

// hasMoved reports whether the node is known to be alive at a RaftAddr other than addr.
func (d *directory) hasMoved(uuid, addr string) bool {
	current, ok := d.liveAddr(uuid)
	return ok && current != addr
}

// liveAddr returns the RaftAddr of a node that gossip reports as alive.
//
// Suppose that node-2 has restarted at a new address and registered. Gossip may list its previous process as alive for
// several more seconds. A leader that dialed that address could send node-2 no topology, so the later process wins.
// That holds only while this node has a quorum. Without one, the registered process may be long gone, and a node that
// was restored from an old DataDir, with an earlier incarnation, may be needed for an election.
func (d *directory) liveAddr(uuid string) (string, bool) {
	gossiped, ok := d.gossip.Member(uuid)
	if !ok || gossiped.State != topology.MemberAlive {
		return "", false
	}
	n := d.topology().NodeByUUID(uuid)
	isSuperseded := n != nil && n.State == topology.NodeActive && n.Incarnation > gossiped.Incarnation
	if leases := d.leases.Load(); isSuperseded && leases != nil && leases.HasQuorum() {
		return n.RaftAddr, true
	}
	return gossiped.RaftAddr, true
}

// livePeers returns the other nodes that gossip reports as alive, sorted by UUID.
func (d *directory) livePeers() []topology.Member {
	return slices.DeleteFunc(d.gossip.Members(), func(m topology.Member) bool {
		return m.State != topology.MemberAlive || m.UUID == d.self
	})
}

// hasLivePeer reports whether gossip reports any other node as alive.
func (d *directory) hasLivePeer() bool { return len(d.livePeers()) > 0 }

// hasFoundCluster reports whether the node can stop searching for peers. A new node needs only one, because it has
// joined through a member. A restarted node also needs a leader: two that start early may find each other, while the
// voters that start later have a quorum without them, and so do not search.
func (d *directory) hasFoundCluster() bool {
	leader, _ := d.store.Leader()
	isNew := len(d.store.Servers()) == 0
	return d.hasLivePeer() && (isNew || leader != "")
}

// listsFormerProcess reports whether the topology has an active node that gossip has found with a newer process.
// Just after this node has restarted, one that gossip has not found counts too.
func (d *directory) listsFormerProcess(hasJustRestarted bool) bool {
	return slices.ContainsFunc(d.topology().Nodes, func(n *topology.Node) bool {
		gossiped, isKnown := d.gossip.Member(n.UUID)
		return n.State == topology.NodeActive && (hasJustRestarted && !isKnown || gossiped.Incarnation > n.Incarnation)
	})
}

// authenticateConn calls authenticateCaller for the remote end of a stream.
func (d *directory) authenticateConn(conn net.Conn, uuids ...string) error {
	return d.authenticateCaller(d.port.RemoteCaller(conn), uuids...)
}

// authenticateCaller returns an error unless the caller's certificate is valid for one of the
// nodes with the given UUIDs. A caller without node IDs in its certificate may act for any node.
// Unknown UUIDs are skipped, so the check passes if all of them are unknown.
func (d *directory) authenticateCaller(caller peer.Caller, uuids ...string) error {
	if len(caller.NodeIDs) == 0 {
		return nil
	}
	var err error
	for _, uuid := range uuids {
		nodeID, known := d.nodeIDOf(uuid)
		if !known {
			continue
		}
		err = caller.Authorize(nodeID)
		if err == nil {
			return nil
		}
	}
	return err
}

// nodeIDOf looks up a UUID in the topology, and then in gossip.
func (d *directory) nodeIDOf(uuid string) (nodeID string, known bool) {
	if n := d.store.Topology().NodeByUUID(uuid); n != nil {
		return n.ID, true
	}
	gossiped, known := d.gossip.Member(uuid)
	return gossiped.NodeID, known
}

// quorumWait describes the voters that a node waits for. The zero value means that it waits for none.
type quorumWait struct {
	peers  []string // the unreachable voters, sorted
	needed int      // how many of them a quorum needs
}

// newQuorumWait computes how many of the unreachable voters must return for a quorum.
// The count voters includes the unreachable ones.
func newQuorumWait(voters int, unreachable []string) quorumWait {
	needed := voters/2 + 1 - (voters - len(unreachable))
	if len(unreachable) == 0 || needed <= 0 {
		return quorumWait{}
	}
	return quorumWait{peers: slices.Sorted(slices.Values(unreachable)), needed: needed}
}

// String names the peers and says what to do. It must not be called on the zero value.
func (w quorumWait) String() string {
	peers := strings.Join(w.peers, ", ")
	if w.needed < len(w.peers) {
		peers = fmt.Sprintf("%d of %s", w.needed, peers)
	}
	return "no quorum, waiting for " + peers + ": start the missing nodes, or check the network"
}

// quorumWait returns the voters that this node waits for. It waits for none while it knows
// a leader, or while gossip reports enough live voters to elect one.
func (d *directory) quorumWait() quorumWait {
	if leader, _ := d.store.Leader(); leader != "" {
		return quorumWait{}
	}
	voters := d.store.Servers()
	var unreachable []string
	for _, server := range voters {
		gossiped, _ := d.gossip.Member(server.UUID)
		if server.UUID != d.self && gossiped.State != topology.MemberAlive {
			unreachable = append(unreachable, d.serverName(server))
		}
	}
	return newQuorumWait(len(voters), unreachable)
}

// serverName returns the NodeID of a Raft server, or its address if the ID is unknown.
// A restarted node applies no entries before a leader exists, so the ID may be only in its log.
func (d *directory) serverName(server raftstore.Server) string {
	if n := d.topology().NodeByUUID(server.UUID); n != nil {
		return n.ID
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.lifetime.Err() == nil { // A stopped node has closed its Raft log.
		d.unapplied.refresh(d.store)
	}
	if n := d.unapplied.byUUID[server.UUID]; n != nil {
		return n.ID
	}
	return server.Address
}
