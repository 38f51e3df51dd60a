package node

import (
	"context"
	"errors"
	"iter"

	"github.com/skshohagmiah/clusterkit/internal/control/history"
	"github.com/skshohagmiah/clusterkit/topology"
)

// historyLength is how many published topologies a node keeps for watchers.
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
			if err := n.WaitUntil(ctx, hasUpdate); err != nil {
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
