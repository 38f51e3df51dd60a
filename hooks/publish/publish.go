// Package publish passes the topologies that Raft applies on to the application. It is not public API.
//
// Suppose that a commit makes this node the primary of partition-3. [Publisher.Run] hands that topology to package
// ownership. Lookups use it from then on, and the hook dispatcher wakes up and promotes the application's replica.
//
// A split runs user code, which must not block Raft. So the node has two topologies: the applied one in the Raft store,
// and the published one, which can lag. Only Run publishes. It splits the local data first, so a lookup never
// returns a partition that the data lacks. The leader's loops use the applied topology, so they can commit a failover
// during the split.
package publish

import (
	"context"
	"log/slog"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/mesh"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
)

// Publisher publishes the topologies of one node.
// Set the exported fields before the first call. Its methods are safe for concurrent use.
type Publisher struct {
	Self           *topology.Node
	Store          *raftstore.Store
	Identity       *raftstore.Identity
	Peers          *mesh.Directory
	Ownership      *ownership.Manager
	ClusterChanged *wakeup.Set
	Logger         *slog.Logger
	Process        ownership.Process
	History        *events.History
	Splitter       *Splitter
	Workloads      *attach.WorkloadSlot
	TableService   attach.Tables // nil without tables
	// OnPublish is called when lookups use t, before the subscribers of Ownership are woken.
	OnPublish func(t *topology.Topology, self *topology.Node)
}

// Run passes each topology that Raft applies on to lookups, watchers and gossip.
// If several topologies arrive together, it publishes only the latest.
func (p *Publisher) Run(ctx context.Context) error {
	applied, unsubscribe := p.Store.Subscribe()
	defer unsubscribe()
	var gossipPeers mesh.PeerList
	for {
		if t := p.Store.Topology(); t.Bootstrapped() {
			if err := p.publishTopology(ctx, t); err != nil {
				return err
			}
			gossipPeers = p.Peers.UpdateGossip(t, gossipPeers)
		}
		p.ClusterChanged.Wake()
		if !wakeup.Wait(ctx, applied) {
			return nil
		}
	}
}

// publishTopology makes t the node's current topology, unless it already is.
func (p *Publisher) publishTopology(ctx context.Context, t *topology.Topology) error {
	if p.Ownership.Topology() == t {
		return nil
	}
	if err := p.splitData(ctx, t); err != nil {
		return err
	}
	// Update the history first, because a caller that sees t may immediately watch from its version.
	p.History.Add(t, historyLength)
	if err := p.Ownership.Publish(t, p.Process); err != nil {
		return err
	}
	p.OnPublish(t, p.Self)
	p.Ownership.NotifySubscribers()
	return nil
}

// historyLength is how many published topologies a node keeps for event streams, unless they change many partitions.
const historyLength = 1024
