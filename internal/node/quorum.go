package node

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore"
)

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
	voters := 0
	var unreachable []string
	for _, server := range d.store.Servers() {
		if !server.Voter {
			continue
		}
		voters++
		gossiped, _ := d.gossip.Member(server.UUID)
		if server.UUID != d.self && gossiped.State != fsm.MemberAlive {
			unreachable = append(unreachable, d.serverName(server))
		}
	}
	return newQuorumWait(voters, unreachable)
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
