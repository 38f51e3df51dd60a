package backup

import (
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// The plan of a round
//
// The nodes share the room of one response, which bounds the memory of a round. Suppose that a job writes to one
// partition in a cluster of 20 nodes. With equal shares, each round would bring only 250 kB of its backlog. The nodes
// that had more to send in the last round therefore get most of the room.

const (
	// roundRoom is the size of the changes that a round asks for. In JSON they take a third more. The rest of the
	// response is for the empty pages, and for the entries that exceed a share.
	roundRoom = 5 << 20
	// silentTimeout replaces pageTimeout for a node that was silent in the last round, while others have a backlog.
	// They would otherwise send only one response in each pageTimeout.
	silentTimeout = 250 * time.Millisecond
)

// nodeOutcome says how the primary of some partitions has responded in a round. A higher value takes precedence.
type nodeOutcome uint8

const (
	// nodeCaughtUp has reached the end of its logs.
	nodeCaughtUp nodeOutcome = iota
	// nodeSilent has not responded for all its partitions in time.
	nodeSilent
	// nodeBacklogged has further entries.
	nodeBacklogged
)

// nodeVisit is the request for one node.
type nodeVisit struct {
	// node is empty for the partitions without a primary.
	node string
	logs protocol.Logs
	// wanted has the partitions with IsWanted, in ascending order.
	wanted  []int
	timeout time.Duration
}

// nodeVisits collects the requests of a round by node.
type nodeVisits map[string]nodeVisit

func (visits nodeVisits) add(node string, partition int, after tablebackup.Position, isWanted bool) {
	v := visits[node]
	v.node = node
	v.logs.Positions = append(v.logs.Positions,
		protocol.LogPosition{Partition: partition, After: replog.Position(after), IsWanted: isWanted})
	if isWanted {
		v.wanted = append(v.wanted, partition)
	}
	visits[node] = v
}

func (visits nodeVisits) sorted() (sorted []nodeVisit) {
	for _, node := range slices.Sorted(maps.Keys(visits)) {
		sorted = append(sorted, visits[node])
	}
	return sorted
}

// planRound returns the first request for each active node with a replica. It omits the partitions without a primary.
// The argument last has the outcomes of the last round.
func planRound(
	t *topology.Topology, reader uint64, positions []tablebackup.Position, last map[string]nodeOutcome,
) []nodeVisit {
	byNode := make(nodeVisits)
	for i, p := range t.Partitions {
		for _, r := range p.Replicas {
			if isPrimary := r.Node == p.Primary; isPrimary || (reader != 0 && t.Active(r.Node)) {
				byNode.add(r.Node, i, positions[i], isPrimary)
			}
		}
	}
	visits := byNode.sorted()
	primaries, backlogged := 0, 0
	for _, v := range visits {
		if len(v.wanted) > 0 {
			primaries++
			if last[v.node] == nodeBacklogged {
				backlogged++
			}
		}
	}
	for i := range visits {
		v := &visits[i]
		share := roundRoom / max(primaries, 1)
		v.timeout = pageTimeout
		if last[v.node] == nodeBacklogged && len(v.wanted) > 0 {
			share = roundRoom / backlogged
		} else if last[v.node] == nodeSilent && backlogged > 0 {
			v.timeout = silentTimeout
		}
		v.logs.Reader, v.logs.MaxBytes = reader, min(share, protocol.MaxLogsBytes)
	}
	return visits
}

// planRetry returns the requests for partitions whose attempt has failed, which are in ascending order. They divide
// the share of the first attempt. They have no Reader, because they lack the other positions of their nodes.
func planRetry(routes router.Routes, partitions []int, positions []tablebackup.Position, share int) []nodeVisit {
	byNode := make(nodeVisits)
	for _, partition := range partitions {
		primary, _ := routes.Primary(partition)
		byNode.add(primary, partition, positions[partition], true)
	}
	visits := byNode.sorted()
	for i := range visits {
		visits[i].logs.MaxBytes = max(share/len(visits), 1)
	}
	return visits
}
