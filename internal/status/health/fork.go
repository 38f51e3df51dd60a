package health

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// NodeChecksums is one node's part in a comparison of topologies.
type NodeChecksums struct {
	ID        string
	Checksums topology.Checksums
}

// FindFork returns a text such as "at Raft index 812, node-1, node-2 against node-3", or "" if the nodes agree at each
// index that they have in common. Of several such indexes, it takes the one with the most nodes, and then the highest.
func FindFork(nodes []NodeChecksums) (fork string) {
	indexes, mostCompared := make(topology.Checksums), 0
	for _, n := range nodes {
		maps.Copy(indexes, n.Checksums)
	}
	for _, index := range slices.Sorted(maps.Keys(indexes)) {
		groups, compared := make(map[uint64][]string), 0
		for _, n := range nodes {
			if sum, ok := n.Checksums[index]; ok {
				groups[sum], compared = append(groups[sum], n.ID), compared+1
			}
		}
		if len(groups) > 1 && compared >= mostCompared {
			var names []string
			for _, ids := range groups {
				names = append(names, nameFirst(slices.Sorted(slices.Values(ids)), maxNamedNodes))
			}
			slices.Sort(names)
			fork, mostCompared = fmt.Sprintf("at Raft index %d, %s", index, strings.Join(names, " against ")), compared
		}
	}
	return fork
}
