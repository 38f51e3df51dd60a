package systemtest

import (
	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// raftState returns the node's latest topology with the bookkeeping that Snapshot hides.
func raftState(ck *clusterkit.ClusterKit) *topology.Topology { return attach.Of(ck).Topology() }
