package admission

import (
	"fmt"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/topology"
)

// CheckRestart returns topology.ErrConflict, with the reasons, if the announced restart would take
// a partition offline or break the Raft quorum. voters lists the UUIDs of the Raft voters.
// A forced or repeated announcement always passes. So does one for an unknown node, which the state
// machine rejects later.
func CheckRestart(t *topology.Topology, voters []string, cmd fsm.ExpectRestart) error {
	if n := t.Node(cmd.Node); cmd.Force || n == nil || n.RestartTTL != 0 {
		return nil
	}
	reasons := t.SafeToRestart(cmd.Node).Reasons
	// The node gives up its vote before it stops, so the quorum is a majority of the other voters.
	quorum := (len(voters) + 1) / 2
	if reason := quorumLossReason(t, voters, cmd.Node, quorum); reason != "" {
		reasons = append(reasons, reason)
	}
	if len(reasons) == 0 {
		return nil
	}
	return fsm.OutcomeConflict.Errorf("%s", strings.Join(reasons, "; "))
}

// StopQuorumRisk explains how stopping the node without a handover would break the Raft quorum.
// It returns "" if the quorum would survive. voters lists the UUIDs of the Raft voters.
func StopQuorumRisk(t *topology.Topology, voters []string, nodeID string) string {
	return quorumLossReason(t, voters, nodeID, len(voters)/2+1)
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
