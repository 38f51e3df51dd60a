package admission

import (
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

var errWrongNode = errors.New("certificate is for another node")

// certifiedAs is a Caller whose certificate names one node.
type certifiedAs string

func (c certifiedAs) Authorize(nodeID string) error {
	if string(c) != nodeID {
		return errWrongNode
	}
	return nil
}

func TestCheck_RestrictsSendersAndPlannerCommands(t *testing.T) {
	topo := &topology.Topology{Partitions: []*topology.Partition{{Primary: "a", Epoch: 2}}}
	a, b := certifiedAs("a"), certifiedAs("b")
	for _, tc := range []struct {
		name   string
		caller Caller
		cmd    fsm.Command
		want   error
	}{
		{"own registration", a, fsm.RegisterNode{Node: topology.Node{ID: "a"}}, nil},
		{"another node's registration", b, fsm.RegisterNode{Node: topology.Node{ID: "a"}}, errWrongNode},
		{"another node's acknowledgement", b, fsm.Ack{Node: "a"}, errWrongNode},
		{"another node's positions", b, fsm.ReportPositions{Node: "a"}, errWrongNode},
		{"own straggler", a, fsm.EndStraggler{Node: "a"}, nil},
		{"another node's straggler", b, fsm.EndStraggler{Node: "a"}, errWrongNode},
		{"own impairment", a, fsm.ReportImpairment{Node: "a"}, nil},
		{"another node's impairment", b, fsm.ReportImpairment{Node: "a"}, errWrongNode},
		{"local acknowledgement", nil, fsm.Ack{Node: "a"}, nil},
		{"own shutdown", a, fsm.FailNode{Node: "a", Reason: topology.DownStopped}, nil},
		{"another node's shutdown", b, fsm.FailNode{Node: "a", Reason: topology.DownStopped}, errWrongNode},
		{"failure report", a, fsm.FailNode{Node: "a"}, topology.ErrInvalid},
		{"another node's restart", b, fsm.ExpectRestart{Node: "a"}, nil},
		{"another node's forced restart", b, fsm.ExpectRestart{Node: "a", Force: true}, errWrongNode},
		{"primary marks a replica", a, fsm.MarkReplica{Epoch: 2, Node: "b"}, nil},
		{"replica marks itself", b, fsm.MarkReplica{Epoch: 2, Node: "b"}, errWrongNode},
		{"own space", a, fsm.ReportSpace{Node: "a"}, nil},
		{"another node's space", b, fsm.ReportSpace{Node: "a"}, errWrongNode},
		{"own damage", a, fsm.ReportDamage{Node: "a"}, nil},
		{"another node's damage", b, fsm.ReportDamage{Node: "a"}, errWrongNode},
		{"primary marks a slow copy", a, fsm.MarkFallingBehind{Epoch: 2, Node: "b"}, nil},
		{"learner marks its own copy", b, fsm.MarkFallingBehind{Epoch: 2, Node: "b"}, errWrongNode},
		{"primary evicts a follower", a, fsm.MarkLagging{Epoch: 2, Node: "b"}, nil},
		{"follower evicts a follower", b, fsm.MarkLagging{Epoch: 2, Node: "b"}, errWrongNode},
		{"primary marks a mismatch", a, fsm.MarkMismatch{Epoch: 2}, nil},
		{"follower marks a mismatch", b, fsm.MarkMismatch{Epoch: 2}, errWrongNode},
		{"release of a pin", b, fsm.Unpin{}, nil},
		{"return of a pinned role", b, fsm.MoveStart{Reason: topology.ReasonPin}, topology.ErrInvalid},
		{"manual move", b, fsm.MoveStart{Reason: topology.ReasonManual}, nil},
		{"planned move", b, fsm.MoveStart{}, topology.ErrInvalid},
		{"operator pause", b, fsm.PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator}}, nil},
		{"automatic pause", b, fsm.PauseMoves{}, topology.ErrInvalid},
		{"promotion of a named node", b, fsm.PromoteReplica{Node: "a"}, nil},
		{"automatic promotion", b, fsm.PromoteReplica{}, topology.ErrInvalid},
		{"local placement", nil, fsm.Place{}, topology.ErrInvalid},
	} {
		if err := Check(topo, tc.caller, tc.cmd); !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v, want %v", tc.name, err, tc.want)
		}
	}
}

func TestRestartAndStop_ProtectQuorum(t *testing.T) {
	topo := &topology.Topology{Nodes: []*topology.Node{
		{ID: "a", UUID: "a", State: topology.NodeActive},
		{ID: "b", UUID: "b", State: topology.NodeActive},
		{ID: "c", UUID: "c", State: topology.NodeActive},
		{ID: "down", UUID: "down", State: topology.NodeDown},
		{ID: "restarting", UUID: "restarting", State: topology.NodeActive, RestartTTL: 1},
	}}
	for _, tc := range []struct {
		voters              []string
		mayRestart, mayStop bool // for node a
	}{
		{[]string{"a"}, true, true},
		{[]string{"a", "b"}, true, false},
		{[]string{"a", "b", "c"}, true, true},
		{[]string{"a", "b", "down"}, false, false},
		{[]string{"a", "b", "restarting"}, false, false},
		{[]string{"b", "down", "restarting"}, true, true},
	} {
		err := CheckRestart(topo, tc.voters, fsm.ExpectRestart{Node: "a", TTL: time.Minute})
		if (err == nil) != tc.mayRestart {
			t.Errorf("voters %v: CheckRestart = %v, want allowed = %v", tc.voters, err, tc.mayRestart)
		}
		if err := CheckRestart(topo, tc.voters, fsm.ExpectRestart{Node: "a", Force: true}); err != nil {
			t.Errorf("voters %v: forced CheckRestart = %v, want nil", tc.voters, err)
		}
		if risk := StopQuorumRisk(topo, tc.voters, "a"); (risk == "") != tc.mayStop {
			t.Errorf("voters %v: StopQuorumRisk = %q, want safe = %v", tc.voters, risk, tc.mayStop)
		}
	}
}

func TestCheckRestart_OnlyVoterWaitsForAnotherThatMayVote(t *testing.T) {
	restart, voters := fsm.ExpectRestart{Node: "a", TTL: time.Minute}, []string{"u-a"}
	topo := &topology.Topology{Nodes: []*topology.Node{
		{ID: "a", UUID: "u-a", State: topology.NodeActive},
		{ID: "b", UUID: "u-b", State: topology.NodeActive, NonVoter: true},
	}}
	if err := CheckRestart(topo, voters, restart); err != nil {
		t.Errorf("waiting cannot help, but CheckRestart = %v", err)
	}
	other := &topology.Node{ID: "c", UUID: "u-c", State: topology.NodeDown}
	topo.Nodes = append(topo.Nodes, other)
	if err := CheckRestart(topo, voters, restart); !errors.Is(err, topology.ErrConflict) {
		t.Errorf("while c is down, CheckRestart = %v, want ErrConflict", err)
	}
	other.State = topology.NodeActive
	if err := CheckRestart(topo, voters, restart); err != nil {
		t.Errorf("c can take the vote, but CheckRestart = %v", err)
	}
}

func TestCheckSplit_RequiresEveryNode(t *testing.T) {
	capable := SplitVote{NodeID: "a", Incarnation: 3, CanSplit: true}
	got, err := CheckSplit([]SplitVote{capable})
	if want := map[string]uint64{"a": 3}; err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v, nil", got, err, want)
	}
	for _, incapable := range []SplitVote{{NodeID: "b"}, {NodeID: "b", CanSplit: true, Err: errors.New("timeout")}} {
		if _, err := CheckSplit([]SplitVote{capable, incapable}); !errors.Is(err, topology.ErrConflict) {
			t.Errorf("%+v: got %v, want ErrConflict", incapable, err)
		}
	}
}
