package raftstore

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/transport"
)

const (
	// maxCaughtUpLag is how many entries a node may lag and still count as caught up. It equals the number
	// of entries that can be in flight.
	maxCaughtUpLag = maxInFlight
	// configChangeTimeout is the timeout of one configuration change.
	configChangeTimeout = 2 * time.Second
	// maxChangesPerReconcile limits the configuration changes in one call of ReconcileVoters.
	maxChangesPerReconcile = 8
)

// ReconcileVoters moves the Raft configuration towards the nodes in the topology. It commits the changes that
// PlanVoters returns, one at a time. If no change remains and this leader should give up its vote, it
// transfers leadership. On a follower it does nothing.
//
// live reports whether gossip considers a node alive, and must not block. Call ReconcileVoters from one
// goroutine, both periodically and when Subscribe signals. It blocks for up to 2 s per change, or until ctx
// is canceled.
func (s *Store) ReconcileVoters(ctx context.Context, live func(uuid string) bool) error {
	for range maxChangesPerReconcile {
		if _, ok := s.Leading(); !ok {
			return nil
		}
		index := s.configIndex()
		state := s.voterState(live)
		change, ok := PlanVoters(state)
		if !ok {
			return s.transferIfStopping(ctx, state)
		}
		if err := s.changeVoters(ctx, change, index); err != nil {
			return fmt.Errorf("raftstore: %s server %s: %w", change.Action, change.UUID, err)
		}
		s.log.Info("raft configuration changed",
			"action", string(change.Action), "uuid", change.UUID, "address", change.Address)
	}
	return nil
}

// transferIfStopping transfers leadership to a voter that is staying, if this node is VoterNode.Stopping.
// PlanVoters never demotes the leader, so the node must step down before it can give up its vote.
func (s *Store) transferIfStopping(ctx context.Context, state VoterState) error {
	stopping := make(map[raft.ServerID]bool)
	for _, n := range state.Nodes {
		if n.Stopping {
			stopping[raft.ServerID(n.UUID)] = true
		}
	}
	if _, ok := s.pickSuccessor(stopping); !ok || !stopping[s.id] {
		return nil
	}
	return s.transferExcluding(ctx, stopping)
}

// voterState collects the input for PlanVoters.
func (s *Store) voterState(live func(uuid string) bool) VoterState {
	t := s.Topology()
	settings := t.EffectiveSettings()
	state := VoterState{Self: string(s.id), MaxVoters: settings.MaxVoters, Servers: s.Servers()}
	lastIndex := s.raft.LastIndex()
	// A stopping node cannot wait for voterFailureTimeout, and must not leave a quorum that depends on a dead voter.
	isShrinking := slices.ContainsFunc(t.Nodes, func(n *topology.Node) bool {
		return n.State == topology.NodeActive && t.ResignsToStop(n)
	})
	for _, n := range t.Nodes {
		alive := n.State == topology.NodeActive && live(n.UUID)
		progress, silence := s.transport.Peers.Get(raft.ServerID(n.UUID))
		caughtUp := alive && isResponsive(progress) && progress.Match+maxCaughtUpLag >= lastIndex
		restartAnnounced := n.RestartTTL != 0
		drained := n.DrainRequested() && !t.HasReplicas(n.ID) // a drain can be canceled while the node holds replicas
		resigns := (alive && (drained || n.NonVoter)) || t.ResignsToStop(n)
		state.Nodes = append(state.Nodes, VoterNode{
			UUID: n.UUID, Address: n.RaftAddr, Zone: n.Zone, Live: alive, CaughtUp: caughtUp,
			ForwardOnly: n.ForwardOnly, JoinIndex: n.JoinIndex,
			Suspended: n.Suspension.Phase == topology.PhaseFailing,
			Failed:    (!alive && silence >= voterFailureTimeout) || (isShrinking && n.State == topology.NodeDown),
			Stopping:  (alive && restartAnnounced) || resigns,
			Resigns:   resigns,
		})
	}
	return state
}

// configIndex returns the index of the newest committed configuration, or 0 if it is unknown. It takes the
// index from the applied entries, or else from the newest snapshot.
func (s *Store) configIndex() uint64 {
	index := s.fsm.configIndex.Load()
	if index != 0 {
		return index
	}
	metas, err := s.snapshots.List()
	if err != nil || len(metas) == 0 {
		return 0
	}
	return metas[0].ConfigurationIndex
}

// changeVoters commits one configuration change. The change fails if index is no longer the index of the
// newest configuration.
func (s *Store) changeVoters(ctx context.Context, c VoterChange, index uint64) error {
	id := raft.ServerID(c.UUID)
	addr := transport.ServerAddress(id, c.Address)
	ctx, cancel := context.WithTimeout(ctx, configChangeTimeout)
	defer cancel()
	return s.runCall(ctx, func() error {
		var f raft.IndexFuture
		switch c.Action {
		case Promote:
			f = s.raft.AddVoter(id, addr, index, configChangeTimeout)
		case Demote:
			f = s.raft.RemoveServer(id, index, configChangeTimeout)
		default:
			panic("raftstore: unknown voter action")
		}
		return s.awaitFuture(f)
	})
}
