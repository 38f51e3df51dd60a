// Package mesh finds the other nodes of a cluster, and connects to them. It is not public API.
//
// Suppose that node-1 forwards a request to node-2. [Connections] asks the [Directory] where node-2 listens now, dials
// that cluster port, and checks that node-2 is the one that responds.
package mesh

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
	"github.com/skshohagmiah/clusterkit/internal/transport/dial"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

// Directory looks up the addresses, the IDs and the liveness of the other nodes. It is safe for concurrent use.
//
// No single source has them. The Raft configuration keeps the address at which a server was added. The topology has the
// registered one, but it advances only while there is a leader. After a full restart at new addresses, the voters
// must find each other before they can elect one. For an address, the directory therefore prefers gossip, then the
// topology, and then the Raft configuration. A stale result is safe, because a Raft connection names its receiver.
type Directory struct {
	Self     *topology.Node
	Names    *dial.Resolver
	Port     *peer.Port
	Topology func() *topology.Topology // the topology that lookups use
	Lifetime context.Context           // canceled when the node terminates

	// Gossip and Raft call the directory, so the node sets these fields later.
	Gossip *gossip.Gossip
	Store  *raftstore.Store
	// Leases is nil at first, because Raft already runs when the node creates them.
	Leases atomic.Pointer[lease.Leases]

	mu        sync.Mutex
	unapplied UnappliedRecords // used by serverName; guarded by mu
}

// UnappliedRecords caches the node records of log entries that are not applied yet.
// A restarted node applies no entries until a leader contacts it.
type UnappliedRecords struct {
	ByUUID    map[string]*topology.Node
	lastIndex uint64 // the log's last index when ByUUID was read
}

// Refresh reads the log again if it has changed.
func (u *UnappliedRecords) Refresh(store *raftstore.Store) {
	if last := store.LastIndex(); last != u.lastIndex {
		u.ByUUID = store.UnappliedNodes()
		u.lastIndex = last
	}
}

// CandidateServerAddrs returns the set of addresses at which members may be listening that gossip has not found.
func (d *Directory) CandidateServerAddrs(unapplied *UnappliedRecords) []string {
	addrs := make(map[string]bool)
	for _, server := range d.Store.Members() {
		if _, isAlive := d.liveAddr(server.UUID); isAlive || server.UUID == d.Self.UUID {
			continue
		}
		addrs[d.ServerAddr(server)] = true
		if n, ok := unapplied.ByUUID[server.UUID]; ok {
			addrs[n.RaftAddr] = true
		}
	}
	return slices.Collect(maps.Keys(addrs))
}

// ServerAddr returns the latest known address of a Raft server.
// The Raft configuration holds only the address that the server had when it was added.
func (d *Directory) ServerAddr(server raftstore.Server) string {
	if addr, ok := d.ResolveRaftAddr(server.UUID); ok {
		return addr
	}
	return server.Address
}

// ResolveRaftAddr returns the result of liveAddr, or else the node's RaftAddr in the topology.
func (d *Directory) ResolveRaftAddr(uuid string) (string, bool) {
	if addr, ok := d.liveAddr(uuid); ok {
		return addr, true
	}
	if n := d.Topology().NodeByUUID(uuid); n != nil {
		return n.RaftAddr, true
	}
	return "", false
}

// HasMoved reports whether the node is known to be alive at a RaftAddr other than addr.
func (d *Directory) HasMoved(uuid, addr string) bool {
	current, ok := d.liveAddr(uuid)
	return ok && current != addr
}

// liveAddr returns the RaftAddr of a node that gossip reports as alive.
//
// Suppose that node-2 has restarted at a new address and registered. Gossip may list its previous process as alive for
// several more seconds. A leader that dialed that address could send node-2 no topology, so the later process wins.
// That holds only while this node has a quorum. Without one, the registered process may be long gone, and a node that
// was restored from an old DataDir, with an earlier incarnation, may be needed for an election.
func (d *Directory) liveAddr(uuid string) (string, bool) {
	gossiped, ok := d.Gossip.Member(uuid)
	if !ok || gossiped.State != topology.MemberAlive {
		return "", false
	}
	n := d.Topology().NodeByUUID(uuid)
	isSuperseded := n != nil && n.State == topology.NodeActive && n.Incarnation > gossiped.Incarnation
	if isSuperseded && d.HasQuorum() {
		return n.RaftAddr, true
	}
	return gossiped.RaftAddr, true
}

// HasQuorum reports whether a quorum has recently confirmed this node. A gap in a short lease does not change that.
// d is nil on a node that has not found its cluster.
func (d *Directory) HasQuorum() bool {
	return d != nil && d.Leases.Load() != nil && d.Leases.Load().HasQuorum()
}

// IsLeaderSilent reports whether this node has lost contact with the leader of term. It is false until the node has
// created its leases, which measure that.
func (d *Directory) IsLeaderSilent(term uint64) bool {
	leases := d.Leases.Load()
	return leases != nil && leases.LeaderSilent(term)
}

// LivePeers returns the other nodes that gossip reports as alive, sorted by UUID.
func (d *Directory) LivePeers() []topology.Member {
	return slices.DeleteFunc(d.Gossip.Members(), func(m topology.Member) bool {
		return m.State != topology.MemberAlive || m.UUID == d.Self.UUID
	})
}

// HasLivePeer reports whether gossip reports any other node as alive.
func (d *Directory) HasLivePeer() bool { return len(d.LivePeers()) > 0 }

// HasFoundCluster reports whether the node can stop searching for peers. A new node needs only one, because it has
// joined through a member. A restarted node also needs a leader: two that start early may find each other, while the
// voters that start later have a quorum without them, and so do not search.
func (d *Directory) HasFoundCluster() bool {
	leader, _ := d.Store.Leader()
	isNew := len(d.Store.Servers()) == 0
	return d.HasLivePeer() && (isNew || leader != "")
}

// ListsFormerProcess reports whether the topology has an active node that gossip has found with a newer process.
// Just after this node has restarted, one that gossip has not found counts too.
func (d *Directory) ListsFormerProcess(hasJustRestarted bool) bool {
	return slices.ContainsFunc(d.Topology().Nodes, func(n *topology.Node) bool {
		gossiped, isKnown := d.Gossip.Member(n.UUID)
		return n.State == topology.NodeActive && (hasJustRestarted && !isKnown || gossiped.Incarnation > n.Incarnation)
	})
}

// AuthenticateConn calls AuthenticateCaller for the remote end of a stream.
func (d *Directory) AuthenticateConn(conn net.Conn, uuids ...string) error {
	return d.AuthenticateCaller(d.Port.RemoteCaller(conn), uuids...)
}

// AuthenticateCaller returns an error unless the caller's certificate is valid for one of the
// nodes with the given UUIDs. A caller without node IDs in its certificate may act for any node.
// Unknown UUIDs are skipped, so the check passes if all of them are unknown.
func (d *Directory) AuthenticateCaller(caller peer.Caller, uuids ...string) error {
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
func (d *Directory) nodeIDOf(uuid string) (nodeID string, known bool) {
	if n := d.Store.Topology().NodeByUUID(uuid); n != nil {
		return n.ID, true
	}
	gossiped, known := d.Gossip.Member(uuid)
	return gossiped.NodeID, known
}

// QuorumWait describes the voters that a node waits for. The zero value means that it waits for none.
type QuorumWait struct {
	Peers  []string // the unreachable voters, sorted
	Needed int      // how many of them a quorum needs
}

// newQuorumWait computes how many of the unreachable voters must return for a quorum.
// The count voters includes the unreachable ones.
func newQuorumWait(voters int, unreachable []string) QuorumWait {
	needed := voters/2 + 1 - (voters - len(unreachable))
	if len(unreachable) == 0 || needed <= 0 {
		return QuorumWait{}
	}
	return QuorumWait{Peers: slices.Sorted(slices.Values(unreachable)), Needed: needed}
}

// String names the peers and says what to do. It must not be called on the zero value.
func (w QuorumWait) String() string {
	peers := strings.Join(w.Peers, ", ")
	if w.Needed < len(w.Peers) {
		peers = fmt.Sprintf("%d of %s", w.Needed, peers)
	}
	return "no quorum, waiting for " + peers + ": start the missing nodes or scale up again, or check the network"
}

// QuorumWait returns the voters that this node waits for. It waits for none while it knows
// a leader, or while gossip reports enough live voters to elect one.
func (d *Directory) QuorumWait() QuorumWait {
	if leader, _ := d.Store.Leader(); leader != "" {
		return QuorumWait{}
	}
	voters := d.Store.Servers()
	var unreachable []string
	for _, server := range voters {
		gossiped, _ := d.Gossip.Member(server.UUID)
		if server.UUID != d.Self.UUID && gossiped.State != topology.MemberAlive {
			unreachable = append(unreachable, d.serverName(server))
		}
	}
	return newQuorumWait(len(voters), unreachable)
}

// serverName returns the NodeID of a Raft server, or its address if the ID is unknown.
// A restarted node applies no entries before a leader exists, so the ID may be only in its log.
func (d *Directory) serverName(server raftstore.Server) string {
	if n := d.Topology().NodeByUUID(server.UUID); n != nil {
		return n.ID
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.Lifetime.Err() == nil { // A stopped node has closed its Raft log.
		d.unapplied.Refresh(d.Store)
	}
	if n := d.unapplied.ByUUID[server.UUID]; n != nil {
		return n.ID
	}
	return server.Address
}

// AuthenticateStream returns an error unless the remote end of conn may act as the given node.
func (d *Directory) AuthenticateStream(conn net.Conn, nodeID string) error {
	return d.Port.RemoteCaller(conn).Authorize(nodeID)
}

// connect dials the cluster port of a node, and checks that the remote end may act as that node.
func (d *Directory) connect(ctx context.Context, kind peer.Kind, target *topology.Node) (net.Conn, error) {
	addr, _ := d.ResolveRaftAddr(target.UUID) // A registered node always has an address.
	conn, err := d.Port.Dial(ctx, kind, addr)
	if err != nil {
		return nil, err
	}
	if err := d.AuthenticateStream(conn, target.ID); err != nil {
		_ = conn.Close()
		// Do not wrap err, which is a permanent error. The address from gossip may be stale, so a retry can succeed.
		return nil, fmt.Errorf("at %s %v", addr, err)
	}
	return conn, nil
}

// PeerList is what gossip needs to know about the topology and the Raft configuration.
type PeerList struct {
	nodes  []*topology.Node
	leader string
	voters []string
}

// UpdateGossip passes the current peer list to gossip and returns it. It skips the update if
// the list equals previous, which is common because most commits change only partitions.
func (d *Directory) UpdateGossip(t *topology.Topology, previous PeerList) PeerList {
	leader, _ := d.Store.Leader()
	voters := d.Store.Voters()
	nodes := t.Nodes
	if retired := t.RetiredNodes(); len(retired) > 0 { // A retired node contacts the cluster when it returns.
		nodes = slices.DeleteFunc(slices.Clone(nodes), func(n *topology.Node) bool { return retired[n.ID] })
	}
	if leader == previous.leader && slices.Equal(voters, previous.voters) && slices.Equal(nodes, previous.nodes) {
		return previous
	}
	peers := make([]gossip.Peer, len(nodes))
	for i, n := range nodes {
		peers[i] = gossip.Peer{
			UUID: n.UUID, Incarnation: n.Incarnation, RaftAddr: n.RaftAddr, GossipAddr: n.GossipAddr,
			Active: n.State == topology.NodeActive,
		}
		host, _, _ := net.SplitHostPort(n.RaftAddr)
		d.Names.Prefetch(host)
	}
	d.Gossip.SetPeers(peers, leader, voters)
	return PeerList{nodes: nodes, leader: leader, voters: voters}
}
