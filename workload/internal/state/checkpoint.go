package state

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// version orders the states of a partition. The zero value means that there is none.
type version struct {
	// epoch is that of the last primary of the state. changes counts what that primary has done with it.
	epoch, changes uint64
}

// These versions have no bytes. Both arise only while some builds in the cluster lack the state.
var (
	// blank stands for a state that has never existed, as in a rollout that adds it to the program.
	blank = version{changes: 1}
	// lost stands for a state whose replicas have all gone to nodes that lack it.
	lost = version{changes: 2}
)

// isReal reports whether the version is that of a value.
func (v version) isReal() bool { return v.epoch > 0 }

func (v version) compare(other version) int {
	return cmp.Or(cmp.Compare(v.epoch, other.epoch), cmp.Compare(v.changes, other.changes))
}

func (v version) isNewer(other version) bool { return v.compare(other) > 0 }

// summary describes what a node has of a partition.
type summary struct {
	version version
	// isFinal means that the state has every change that its epoch has made, or ever will.
	isFinal bool
	// isClosed means that the state's primary had closed it. Unless it is final too, the epoch may have resumed.
	isClosed bool
	// primary is the hash of the ID of that primary, and process is its incarnation.
	primary, process uint64
	// partitions is the number of partitions to which the state belongs. It may have doubled since.
	partitions int
}

// precedes reports whether no replica can have a newer state from before an epoch.
func (s summary) precedes(epoch uint64) bool { return s.isFinal && s.version.epoch+1 == epoch }

// missedChanges returns an error if a primary before the given epoch may have changed the state later, and has not
// crashed. The cluster reports a crash, which loses at most an interval. withheld has an entry for each replica that
// the new primary has asked, by node ID: the reason why it could not get its state, or nil.
func (s summary) missedChanges(t *topology.Topology, epoch uint64, withheld map[string]error) error {
	if s.version.epoch+1 < epoch { // Any node may have been the primary since.
		for _, id := range slices.Sorted(maps.Keys(withheld)) {
			if withheld[id] != nil {
				return fmt.Errorf("a replica that may be newer has not handed it over: %w", withheld[id])
			}
		}
		return nil
	}
	if s.isClosed || !s.version.isReal() {
		return nil
	}
	i := slices.IndexFunc(t.Nodes, func(n *topology.Node) bool { return xxhash.Sum64String(n.ID) == s.primary })
	if i < 0 {
		return errors.New("its last primary has left before it could hand it over: check its Save")
	}
	n := t.Nodes[i]
	reason, wasAsked := withheld[n.ID]
	// A stop moves the roles while the process runs, so one that has been replaced before that has crashed.
	hasCrashed := n.Incarnation != s.process ||
		(n.State == topology.NodeDown && n.Reason != topology.DownStopped && n.RestartTTL == 0)
	switch {
	case reason != nil:
		return fmt.Errorf("its last primary has not handed it over: %w", reason)
	case !wasAsked && !hasCrashed:
		return fmt.Errorf("%s has stopped before it could hand it over: check its Save, or give it more time", n.ID)
	}
	return nil
}

// checkpoint is the saved form of a value. It is immutable.
type checkpoint struct {
	summary
	pieces [][]byte
	// unsaved is set only in the messages of kindDescribe. See shard.unsaved.
	unsaved version
}

func (c *checkpoint) bytes() (size int64) {
	for _, piece := range c.pieces {
		size += int64(len(piece))
	}
	return size
}
