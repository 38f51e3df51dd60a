package node

import (
	"context"
	"errors"
	"iter"
	"net"
	"slices"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/status/history"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// publishTopologies passes each topology that Raft applies on to lookups, watchers and gossip.
// If several topologies arrive together, it publishes only the latest.
//
// A split runs user code, which must not block Raft. So the node has two topologies: the applied one in the Raft store,
// and the published one, which can lag. Only this task publishes. It splits the local data first, so a lookup never
// returns a partition that the data lacks. The leader's loops use the applied topology, so they can commit a failover
// during the split.
func (n *Node) publishTopologies(ctx context.Context, m *member) error {
	applied, unsubscribe := m.store.Subscribe()
	defer unsubscribe()
	var gossipPeers peerList
	for {
		if t := m.store.Topology(); t.Bootstrapped() {
			if err := n.publishTopology(ctx, m, t); err != nil {
				return err
			}
			gossipPeers = m.updateGossipPeers(t, gossipPeers)
		}
		m.clusterChanged.Wake()
		if !wakeup.Wait(ctx, applied) {
			return nil
		}
	}
}

// publishTopology makes t the node's current topology, unless it already is.
func (n *Node) publishTopology(ctx context.Context, m *member, t *topology.Topology) error {
	if n.Topology() == t {
		return nil
	}
	if err := m.splitData(ctx, t); err != nil {
		return err
	}
	process := ownership.Process{Incarnation: m.record.Incarnation}
	if n.config.OnQuorumLoss == config.Serve {
		process.TrustStoredTopology = true
	} else {
		process.Leases = m.leases
	}
	// Update the history first, because a caller that sees t may immediately watch from its version.
	n.history.Add(t, historyLength)
	if err := n.Ownership.Publish(t, process); err != nil {
		return err
	}
	n.lifecycle.apply(topologyEvent(t, &m.record))
	if self := t.NodeByUUID(m.record.UUID); self != nil {
		n.Readiness.isLeaving.Store(self.Intent == topology.IntentLeave)
	}
	n.Ownership.NotifySubscribers()
	return nil
}

// peerList is what gossip needs to know about the topology and the Raft configuration.
type peerList struct {
	nodes  []*topology.Node
	leader string
	voters []string
}

// updateGossipPeers passes the current peer list to gossip and returns it. It skips the update if
// the list equals previous, which is common because most commits change only partitions.
func (m *member) updateGossipPeers(t *topology.Topology, previous peerList) peerList {
	leader, _ := m.store.Leader()
	voters := m.store.Voters()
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
		m.ports.Names.Prefetch(host)
	}
	m.gossip.SetPeers(peers, leader, voters)
	return peerList{nodes: nodes, leader: leader, voters: voters}
}

// historyLength is how many published topologies a node keeps for watchers, unless they change many partitions.
const historyLength = 1024

// History returns the recently published topologies.
func (n *Node) History() *history.History { return &n.history }

// Watch yields the topology updates that follow fromVersion. Version 0 is an empty topology.
// One update can span several versions. Watch yields ErrCompacted if fromVersion is no longer in the
// history. The sequence ends without an error when ctx is done or the node stops.
func (n *Node) Watch(ctx context.Context, fromVersion uint64) iter.Seq2[topology.Update, error] {
	return func(yield func(topology.Update, error) bool) {
		var before, after *topology.Topology // before is nil until the starting version is found
		hasUpdate := func() (bool, error) {
			after = n.Topology()
			if before == nil && after.Bootstrapped() {
				if fromVersion == 0 {
					before = &topology.Topology{}
				} else {
					before = n.history.Get(fromVersion)
				}
				if before == nil && fromVersion < after.Version {
					return false, ErrCompacted
				}
			}
			return before != nil && after.Version > before.Version, nil
		}
		for {
			if err := n.Ownership.WaitUntil(ctx, hasUpdate); err != nil {
				if errors.Is(err, ErrCompacted) {
					yield(topology.Update{}, err)
				}
				return
			}
			if !yield(topology.Update{Before: before, After: after, Changes: topology.Diff(before, after)}, nil) {
				return
			}
			before = after
		}
	}
}
