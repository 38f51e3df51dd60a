// Package admission decides which proposed commands the Raft leader may commit.
//
// The state machine validates every command against the topology. This package adds the checks that
// need knowledge outside the topology: who sent the command, which nodes are Raft voters, and what
// the nodes report about themselves. The package performs no I/O: package node collects the inputs.
package admission

import (
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Caller is the remote node that proposed a command.
type Caller interface {
	// Authorize returns an error unless the caller's credentials are valid for the node.
	Authorize(nodeID string) error
}

// Check returns an error unless the caller may propose cmd. A nil caller is the leader itself.
// Check returns the caller's error if the command is reserved for another node, and
// topology.ErrInvalid if only the leader's planner may issue it, or if fsm.CheckDataChange refuses it.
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
		return fsm.OutcomeInvalid.Errorf("only the leader plans %T", cmd)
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
	case fsm.MarkReplica:
		// Only the primary may change the in-sync set. The state machine rejects other epochs.
		if cmd.Partition >= 0 && cmd.Partition < len(t.Partitions) && t.Partitions[cmd.Partition].Epoch == cmd.Epoch {
			return t.Partitions[cmd.Partition].Primary, true
		}
	}
	return "", false
}

// isProposable reports whether cmd may come from a node or an operator instead of the planner.
func isProposable(cmd fsm.Command) bool {
	switch cmd := cmd.(type) {
	case fsm.RegisterNode, fsm.Ack, fsm.ReportPositions, fsm.MarkReplica, fsm.ResetReplica, fsm.ExpectRestart,
		fsm.SetIntent, fsm.SetWeight, fsm.RemoveNode, fsm.ResumeMoves, fsm.RaiseTokens, fsm.RaiseOffsets,
		fsm.PutData, fsm.DeleteData, fsm.Configure, fsm.Split, fsm.ReportImpairment, fsm.RaiseClusterVersion:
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
