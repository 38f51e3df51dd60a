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
	"errors"
	"iter"
	"log/slog"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/status/history"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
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
	History        *history.History
	Splitter       *Splitter
	TableService   tablehost.Service // nil without tables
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

// historyLength is how many published topologies a node keeps for watchers, unless they change many partitions.
const historyLength = 1024

// ErrCompacted means that a watcher has asked for a version that is no longer in the history.
var ErrCompacted = errors.New("clusterkit: the version has been compacted: watch from a Snapshot")

// Watch yields the topology updates that follow fromVersion. Version 0 is an empty topology.
// One update can span several versions. Watch yields ErrCompacted if fromVersion is no longer in the
// history. The sequence ends without an error when ctx is done or the node stops.
func Watch(
	ctx context.Context, manager *ownership.Manager, published *history.History, fromVersion uint64,
) iter.Seq2[topology.Update, error] {
	return func(yield func(topology.Update, error) bool) {
		var before, after *topology.Topology // before is nil until the starting version is found
		hasUpdate := func() (bool, error) {
			after = manager.Topology()
			if before == nil && after.Bootstrapped() {
				if fromVersion == 0 {
					before = &topology.Topology{}
				} else {
					before = published.Get(fromVersion)
				}
				if before == nil && fromVersion < after.Version {
					return false, ErrCompacted
				}
			}
			return before != nil && after.Version > before.Version, nil
		}
		for {
			if err := manager.WaitUntil(ctx, hasUpdate); err != nil {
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
