// Package admission decides which proposed commands the Raft leader may commit. The package is not public API.
//
// Suppose that node-2 proposes the acknowledgement "node-3 has copied partition-7". The topology does
// have such a copy in flight, so the state machine would accept it, and an empty replica would count as
// in sync. Only the leader knows that the connection has the certificate of node-2, so it refuses the
// command before it reaches the log.
//
// The state machine validates every command against the topology. This package adds the checks that
// need knowledge outside the topology: who sent the command, which nodes are Raft voters, and what
// the nodes report about themselves. The package performs no I/O: package propose collects the inputs.
package admission

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Caller is the remote node that proposed a command.
type Caller interface {
	// Authorize returns an error unless the caller's credentials are valid for the node.
	Authorize(nodeID string) error
}

// Check returns an error unless the caller may propose cmd. A nil caller is the leader itself.
// Check returns the caller's error if the command is reserved for another node, and
// topology.ErrInvalid if only the leader's planner may issue it, or if fsm.CheckDataChange or
// fsm.RegisterNode.AdmitTables refuses it, or if an operator removes an active node.
//
// A RegisterNode command must also pass rebalance.Admit, an ExpectRestart command CheckRestart,
// and a Split command CheckSplit.
func Check(t *topology.Topology, caller Caller, cmd fsm.Command) error {
	if nodeID, restricted := requiredSender(t, cmd); restricted && caller != nil {
		if err := caller.Authorize(nodeID); err != nil {
			return err
		}
	}
	if !isProposable(cmd) {
		return fsm.OutcomeInvalid.Errorf("%T is not on the list of commands that nodes and operators may propose", cmd)
	}
	if register, ok := cmd.(fsm.RegisterNode); ok {
		if err := register.AdmitTables(t); err != nil {
			return fsm.OutcomeInvalid.Errorf("%w", err)
		}
	}
	// A removal passes a node's locks on, so an active node must remove itself. An operator's command has no UUID.
	if remove, ok := cmd.(fsm.RemoveNode); ok && remove.UUID == "" {
		if n := t.Node(remove.Node); n != nil && n.State == topology.NodeActive {
			return fsm.OutcomeInvalid.Errorf("the node is active: make it leave, or stop it first")
		}
	}
	return fsm.CheckDataChange(cmd)
}

// requiredSender returns the only node that may send cmd. The result restricted is false for
// operator commands, which any node may forward.
func requiredSender(t *topology.Topology, cmd fsm.Command) (nodeID string, restricted bool) {
	switch cmd := cmd.(type) {
	case fsm.RegisterNode:
		return cmd.Node.ID, true
	case fsm.FailNode: // A node reports its own shutdown.
		return cmd.Node, true
	case fsm.ExpectRestart: // Only the node itself may skip the safety check.
		return cmd.Node, cmd.Force
	case fsm.Ack:
		return cmd.Node, true
	case fsm.ReportPositions:
		return cmd.Node, true
	case fsm.ReportImpairment:
		return cmd.Node, true
	case fsm.ReportProblems:
		return cmd.Node, true
	case fsm.EndStraggler: // A node reports that its own work has ended.
		return cmd.Node, true
	case fsm.RebuildTables:
		return cmd.Node, true
	case fsm.ReportSpace:
		return cmd.Node, true
	case fsm.ReportDamage:
		return cmd.Node, true
	case fsm.MarkReplica: // Only the primary may change the in-sync set.
		return primaryOfEpoch(t, cmd.Partition, cmd.Epoch)
	case fsm.MarkLagging:
		return primaryOfEpoch(t, cmd.Partition, cmd.Epoch)
	case fsm.MarkMismatch:
		return primaryOfEpoch(t, cmd.Partition, cmd.Epoch)
	case fsm.MarkFallingBehind:
		return primaryOfEpoch(t, cmd.Partition, cmd.Epoch)
	}
	return "", false
}

// primaryOfEpoch returns the primary of a partition if the epoch is current. The state machine rejects other epochs.
func primaryOfEpoch(t *topology.Topology, partition int, epoch uint64) (nodeID string, current bool) {
	if partition < 0 || partition >= len(t.Partitions) || t.Partitions[partition].Epoch != epoch {
		return "", false
	}
	return t.Partitions[partition].Primary, true
}

// isProposable reports whether cmd may come from a node or an operator instead of the planner.
func isProposable(cmd fsm.Command) bool {
	switch cmd := cmd.(type) {
	case fsm.RegisterNode, fsm.Ack, fsm.ReportPositions, fsm.MarkReplica, fsm.ResetReplica, fsm.ExpectRestart,
		fsm.SetIntent, fsm.SetWeight, fsm.RemoveNode, fsm.ResumeMoves, fsm.RaiseTokens, fsm.RaiseOffsets,
		fsm.PutData, fsm.DeleteData, fsm.Configure, fsm.Split, fsm.ReportImpairment, fsm.RaiseClusterVersion,
		fsm.RebuildTables, fsm.ReportDamage, fsm.ReportSpace, fsm.MarkMismatch, fsm.MarkFallingBehind,
		fsm.ReportProblems, fsm.MarkLagging, fsm.AlterTable, fsm.DropTable, fsm.Unpin, fsm.EndStraggler,
		fsm.BeginRestore, fsm.SealRestore, fsm.UnsealRestore, fsm.PublishRestore, fsm.DiscardRestore:
		return true
	case fsm.PromoteReplica:
		return cmd.Node != ""
	case fsm.PauseMoves:
		return cmd.Pause.Reason == topology.PauseOperator
	case fsm.MoveStart:
		return cmd.Reason == topology.ReasonManual
	case fsm.FailNode:
		return cmd.Reason == topology.DownStopped
	}
	return false
}

// CheckRestart returns topology.ErrConflict, with the reasons, if the announced restart would take
// a partition offline or break the Raft quorum. voters lists the UUIDs of the Raft voters.
// A forced or repeated announcement always passes. So does one for an unknown node, which the state
// machine rejects later. Lagging replicas count, so the proposer must then wait until they are in-sync.
func CheckRestart(t *topology.Topology, voters []string, cmd fsm.ExpectRestart) error {
	if n := t.Node(cmd.Node); cmd.Force || n == nil || n.RestartTTL != 0 {
		return nil
	}
	return CheckAbsence(t, voters, cmd.Node, topology.AbsencePlannedStop)
}

// CheckAbsence is the check behind CheckRestart. It also applies to a node that has already announced its restart.
func CheckAbsence(t *topology.Topology, voters []string, nodeID string, absence topology.Absence) error {
	reasons := t.SafeToRestart(nodeID, absence).Reasons
	// The node gives up its vote before it stops, so the quorum is a majority of the other voters.
	quorum := (len(voters) + 1) / 2
	if reason := quorumLossReason(t, voters, nodeID, quorum); reason != "" {
		reasons = append(reasons, reason)
	}
	// Waiting helps the only voter if another node that may vote is expected back.
	mayReturn := func(n *topology.Node) bool { return n.ID != nodeID && !n.NonVoter && !n.DrainRequested() }
	if isIrreplaceableVoter(t, voters, nodeID) && slices.ContainsFunc(t.Nodes, mayReturn) {
		reasons = append(reasons, reasonIrreplaceableVoter)
	}
	if len(reasons) == 0 {
		return nil
	}
	return fsm.OutcomeConflict.Errorf("%s", strings.Join(reasons, "; "))
}

// StopQuorumRisk explains how stopping the node without a handover would break the Raft quorum.
// It returns "" if the quorum would survive. voters lists the UUIDs of the Raft voters.
func StopQuorumRisk(t *topology.Topology, voters []string, nodeID string) string {
	if isIrreplaceableVoter(t, voters, nodeID) {
		return reasonIrreplaceableVoter
	}
	return quorumLossReason(t, voters, nodeID, len(voters)/2+1)
}

const reasonIrreplaceableVoter = "it is the only Raft voter, and the nodes with NonVoter would have no quorum"

// isIrreplaceableVoter reports whether the node is the only voter, and would leave behind nodes that run but refuse
// its vote.
func isIrreplaceableVoter(t *topology.Topology, voters []string, nodeID string) bool {
	self := t.Node(nodeID)
	canTakeVote := func(n *topology.Node) bool { return n != self && n.CanVote() }
	refusesVote := func(n *topology.Node) bool { return n != self && n.State == topology.NodeActive && n.NonVoter }
	return self != nil && slices.Equal(voters, []string{self.UUID}) &&
		slices.ContainsFunc(t.Nodes, refusesVote) && !slices.ContainsFunc(t.Nodes, canTakeVote)
}

// quorumLossReason returns an explanation if the node is one of several voters and fewer than
// quorum would remain without it. Voters that are down or about to restart do not count.
func quorumLossReason(t *topology.Topology, voters []string, nodeID string, quorum int) string {
	isVoter := false
	remaining := 0
	for _, uuid := range voters {
		n := t.NodeByUUID(uuid)
		if n == nil || n.State != topology.NodeActive {
			continue
		}
		if n.ID == nodeID {
			isVoter = true
		} else if n.RestartTTL == 0 {
			remaining++
		}
	}
	if !isVoter || len(voters) == 1 || remaining >= quorum {
		return ""
	}
	return fmt.Sprintf("%d of %d Raft voters would be left: no quorum", remaining, len(voters))
}

// SplitVote is one active node's response when the leader asks whether it can split its data.
type SplitVote struct {
	NodeID      string
	Incarnation uint64
	CanSplit    bool
	// Obstacle says why the node cannot split, if a state or a state machine is the reason.
	Obstacle string
	// Err is not nil if the node did not respond.
	Err error
}

// CheckSplit returns each node's incarnation by node ID if all nodes can split their data.
// Otherwise it returns topology.ErrConflict, and names the nodes that cannot.
func CheckSplit(votes []SplitVote) (incarnations map[string]uint64, err error) {
	var problems []string
	incarnations = make(map[string]uint64)
	for _, vote := range votes {
		switch {
		case vote.Err != nil:
			problems = append(problems, fmt.Sprintf("%s does not respond (%v)", vote.NodeID, vote.Err))
		case vote.Obstacle != "":
			problems = append(problems, vote.NodeID+" cannot split: "+vote.Obstacle)
		case !vote.CanSplit:
			problems = append(problems, vote.NodeID+" keeps data that its program cannot split: it needs an OnSplit "+
				"for each OnTransition and OnPartitionChange, and this version of ClusterKit")
		default:
			incarnations[vote.NodeID] = vote.Incarnation
		}
	}
	if len(problems) > 0 {
		return nil, fsm.OutcomeConflict.Errorf("%s", strings.Join(problems, "; "))
	}
	return incarnations, nil
}
