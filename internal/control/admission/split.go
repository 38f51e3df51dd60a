package admission

import (
	"fmt"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
)

// SplitVote is one active node's response when the leader asks whether it can split its data.
type SplitVote struct {
	NodeID      string
	Incarnation uint64
	CanSplit    bool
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
