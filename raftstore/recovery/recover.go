package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/transport"
)

// Survivor is a node that will be a voter after a recovery.
type Survivor struct {
	NodeID string
	// Address is the host:port at which the other survivors will reach the node's cluster port.
	Address string
}

// Plan describes how to recover a DataDir after the permanent loss of the quorum.
type Plan struct {
	// Voters is the new Raft configuration, sorted by node ID.
	Voters []Server
	// Survivors lists the surviving nodes, in the same order as Voters.
	Survivors []*topology.Node
	// Lost lists all other nodes in the topology.
	Lost []*topology.Node
	// Offline lists the assigned partitions that have no in-sync replica on a survivor, sorted by index. Each
	// stays offline until a node with an in-sync replica returns.
	Offline []*topology.Partition
}

// maxSurvivors is the largest number of voters that all have to agree on a leader. Each survivor recovers its own
// topology, so a majority without the newest one could elect a stale topology and discard newer data.
const maxSurvivors = 2

// PlanRecovery plans a recovery with one or two survivors, which must include this node. An empty list means this
// node alone, at its address in the topology. It writes nothing. An error names the invalid survivor.
func (s StoredState) PlanRecovery(survivors []Survivor) (Plan, error) {
	self := s.Topology.NodeByUUID(s.UUID)
	if self == nil {
		return Plan{}, fmt.Errorf("raftstore: node %s (%s) is not in the topology that its own DataDir holds: "+
			"it was removed, or wiped and replaced: recover a node that was still a member", s.NodeID, s.UUID)
	}
	if len(survivors) == 0 {
		survivors = []Survivor{{self.ID, self.RaftAddr}}
	}
	var plan Plan
	byNodeID := func(a, b Survivor) int { return cmp.Compare(a.NodeID, b.NodeID) }
	for _, survivor := range slices.SortedFunc(slices.Values(survivors), byNodeID) {
		n := s.Topology.Node(survivor.NodeID)
		if n == nil {
			return Plan{}, fmt.Errorf("raftstore: keep %s: no such node: the cluster has %s",
				survivor.NodeID, nodeIDs(s.Topology.Nodes))
		}
		host, port, err := net.SplitHostPort(survivor.Address)
		if err != nil || host == "" || port == "" || port == "0" {
			return Plan{}, fmt.Errorf("raftstore: keep %s=%s: give the host:port of its cluster port; "+
				"the last known was %s", survivor.NodeID, survivor.Address, n.RaftAddr)
		}
		for i, v := range plan.Voters {
			if v.UUID == n.UUID || v.Address == survivor.Address {
				return Plan{}, fmt.Errorf("raftstore: keep %s=%s and %s=%s: list every node once, "+
					"each with a different address", plan.Survivors[i].ID, v.Address, survivor.NodeID, survivor.Address)
			}
		}
		plan.Survivors = append(plan.Survivors, n)
		plan.Voters = append(plan.Voters, Server{UUID: n.UUID, Address: survivor.Address})
	}
	if !slices.Contains(plan.Survivors, self) {
		return Plan{}, fmt.Errorf("raftstore: keep does not list this node, %s: "+
			"the list is the same on every survivor and names all of them", self.ID)
	}
	if len(plan.Survivors) > maxSurvivors {
		return Plan{}, fmt.Errorf("raftstore: keep lists %d nodes, and a stale one could win the election: "+
			"recover only the node with the newest last entry, and then start the others", len(plan.Survivors))
	}
	plan.Lost = slices.DeleteFunc(slices.Clone(s.Topology.Nodes), func(n *topology.Node) bool {
		return slices.Contains(plan.Survivors, n)
	})
	plan.Offline = slices.DeleteFunc(slices.Clone(s.Topology.Partitions), func(p *topology.Partition) bool {
		return p.Epoch == 0 || slices.ContainsFunc(plan.Survivors, func(n *topology.Node) bool {
			replica := p.Replica(n.ID)
			return replica != nil && replica.State == topology.ReplicaInSync
		})
	})
	return plan, nil
}

func nodeIDs(nodes []*topology.Node) string {
	ids := make([]string, len(nodes))
	for i, n := range nodes {
		ids[i] = n.ID
	}
	return strings.Join(ids, ", ")
}

// Recover replaces the Raft configuration with the voters in plan, and treats every entry in the log as
// committed. Use it only when a majority of the voters is permanently lost. Entries that only the lost voters
// had are not recovered.
//
// Recover first copies the log, the snapshots and the identity to a backup directory, and returns its path.
// The directory's name ends with the timestamp given in now. Recover then writes one new snapshot atomically,
// and finally empties the log. An interrupted recovery has therefore either changed nothing or taken effect,
// and is safe to repeat. Recover changes no other files in the DataDir.
//
// It blocks while it copies and syncs the files. Once the backup exists, an error includes its path.
func (s *StoppedStore) Recover(plan Plan, now time.Time) (backup string, err error) {
	if len(plan.Voters) == 0 {
		return "", errors.New("raftstore: the recovery plan has no voters: list at least one survivor")
	}
	before := s.state
	backup, err = backUp(s.id.Dir(), now)
	if err != nil {
		return "", err
	}
	// Of two survivors, the one with the later term leads, even if it has the shorter log. It must get the higher
	// index too, or the other one's topology would go back to a lower version.
	index := before.LastIndex + before.LastTerm*fsm.RecoveryGap
	err = s.writeRecoverySnapshot(plan.Voters, index, now)
	if err == nil {
		err = s.load()
	}
	if err == nil {
		err = verifyRecovery(before, s.state, index, plan.Voters)
	}
	if err != nil {
		return backup, fmt.Errorf("raftstore: recover %s: %w: the previous state is in %s: "+
			"to roll back, copy its files over those of the DataDir", s.id.Dir(), err, backup)
	}
	return backup, nil
}

// writeRecoverySnapshot replaces the log with a snapshot at index of the recovered topology and the new voters.
func (s *StoppedStore) writeRecoverySnapshot(voters []Server, index uint64, now time.Time) error {
	var conf raft.Configuration
	for _, v := range voters {
		id := raft.ServerID(v.UUID)
		conf.Servers = append(conf.Servers, raft.Server{
			Suffrage: raft.Voter, ID: id, Address: transport.ServerAddress(id, v.Address),
		})
	}
	meta := raft.SnapshotMeta{Index: index, Term: s.state.LastTerm, Configuration: conf, ConfigurationIndex: 1}
	survivors := make([]string, len(voters))
	for i, voter := range voters {
		survivors[i] = voter.UUID
	}
	return ReplaceLog(s.id, meta, fsm.Recover(s.state.Topology, index, now.UnixMilli(), survivors))
}

// verifyRecovery checks that the state read back after a recovery has the intended voters, index and term.
func verifyRecovery(before, after StoredState, index uint64, voters []Server) error {
	switch {
	case !slices.Equal(after.Servers, voters):
		return fmt.Errorf("the voters read back are %v, not %v", after.Servers, voters)
	case after.LastIndex != index || after.LastTerm != before.LastTerm:
		return fmt.Errorf("the last entry read back is %d of term %d, not %d of term %d",
			after.LastIndex, after.LastTerm, index, before.LastTerm)
	case after.Topology.Version != index:
		return fmt.Errorf("the topology read back has version %d, not %d", after.Topology.Version, index)
	}
	return nil
}
