package propose

import (
	"errors"
	"slices"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// LeaderSearch chooses where a node sends its proposals while Raft has not told it the leader, as when it joins.
// It does no I/O, and is safe for concurrent use.
//
// Suppose that 97 nodes join a cluster of three. Gossip soon lists all 100, but only the three know the leader. A
// joining node therefore asks those first, and stays with the leader that they name for as long as it responds.
type LeaderSearch struct {
	Seeds []string // the gossip addresses of the members that JoinAddr has listed

	mu     sync.Mutex
	leader string // the RaftAddr of the presumed leader, or ""
	asked  int    // the number of peers that were asked since the leader was last known
}

// next returns the RaftAddr for the next proposal, or "" if there is none. If the leader is unknown, successive calls
// alternate between the seeds and the other live peers. The seeds may know no leader for a moment, and a walk through
// 97 joining nodes would then take 20 s. But the seeds may also have been cut off from the rest.
//
// A registered node searches only during a change of leaders, so it presumes none. The last one that it has used may be
// a pod that was deleted long ago. Nothing responds at that address, so the proposal would wait for its timeout.
func (s *LeaderSearch) next(livePeers []topology.Member, isRegistered bool) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if isRegistered {
		s.leader = ""
	}
	if s.leader != "" || len(livePeers) == 0 {
		return s.leader
	}
	isSeed := func(m topology.Member) bool { return slices.Contains(s.Seeds, m.GossipAddr) }
	seeds := slices.DeleteFunc(slices.Clone(livePeers), func(m topology.Member) bool { return !isSeed(m) })
	others := slices.DeleteFunc(slices.Clone(livePeers), isSeed)
	turn := s.asked
	s.asked++
	switch {
	case len(seeds) == 0 || len(others) == 0:
		return livePeers[turn%len(livePeers)].RaftAddr
	case turn%2 == 0:
		return seeds[turn/2%len(seeds)].RaftAddr
	}
	return others[turn/2%len(others)].RaftAddr
}

// record takes the response of the node at addr to a proposal.
func (s *LeaderSearch) record(addr string, response error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if errors.Is(response, topology.ErrUnavailable) || errors.Is(response, topology.ErrUnknown) {
		s.leader = "" // The node does not lead, or has not responded.
		return
	}
	s.leader, s.asked = addr, 0 // Only the leader accepts or refuses a proposal.
}
