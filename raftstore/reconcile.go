package raftstore

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// caughtUpLag is how many entries a server may be behind and count as
	// caught up: what can be in flight at any moment.
	caughtUpLag = maxInFlight
	// changeWait bounds one change of the configuration.
	changeWait = 2 * time.Second
	// changeRounds bounds the changes of one reconciliation.
	changeRounds = 8
)

// ReconcileVoters brings the Raft configuration closer to the topology's
// nodes, one committed change after the other, as PlanVoters decides. live
// tells whether gossip sees the node; it must not block. A leader that is about to
// go itself hands over when nothing is left to change. One goroutine calls it, on
// each wake and from time to time; on a node that does not lead it does nothing. It
// blocks for at most 2 s per change, or until the context ends.
func (s *Store) ReconcileVoters(ctx context.Context, live func(uuid string) bool) error {
	for range changeRounds {
		if _, ok := s.Leading(); !ok {
			return nil
		}
		index := s.configIndex()
		state := s.voterState(live)
		change, ok := PlanVoters(state)
		if !ok {
			return s.yield(ctx, state)
		}
		if err := s.changeVoters(ctx, change, index); err != nil {
			return fmt.Errorf("raftstore: %s server %s: %w", change.Action, change.UUID, err)
		}
		s.log.Info("raft configuration changed",
			"action", string(change.Action), "uuid", change.UUID, "address", change.Address)
		s.fsm.changed.Wake()
	}
	return nil
}

// yield hands the leadership to a voter that stays, if this node is about to go:
// who leads keeps its vote.
func (s *Store) yield(ctx context.Context, state VoterState) error {
	going := make(map[raft.ServerID]bool)
	for _, n := range state.Nodes {
		if n.Going {
			going[raft.ServerID(n.UUID)] = true
		}
	}
	if _, ok := s.successor(going); !going[s.id] || !ok {
		return nil
	}
	return s.transfer(ctx, going)
}

// voterState gathers what PlanVoters decides on.
func (s *Store) voterState(live func(uuid string) bool) VoterState {
	t := s.Topology()
	state := VoterState{Self: string(s.id), MaxVoters: t.InForce().MaxVoters, Servers: s.Servers()}
	last := s.raft.LastIndex()
	for _, n := range t.Nodes {
		alive := n.State == topology.NodeActive && live(n.UUID)
		p, silent := s.trans.peers.get(raft.ServerID(n.UUID))
		caughtUp := alive && p.answers() && p.match+caughtUpLag >= last
		idle := !n.Staying() && !t.Holds(n.ID) // until then its order may be called off
		state.Nodes = append(state.Nodes, VoterNode{
			UUID: n.UUID, Address: n.RaftAddr, Zone: n.Zone, Live: alive, CaughtUp: caughtUp,
			Flapping: n.Flapping,
			Gone:     !alive && silent >= goneAfter,
			Going:    alive && (n.Restart != 0 || idle),
			Idle:     alive && idle,
		})
	}
	return state
}

// configIndex returns the index of the newest committed configuration: of the
// applied entries, or of the snapshot they follow. 0 when it is not known.
func (s *Store) configIndex() uint64 {
	index := s.fsm.config.Load()
	if index != 0 {
		return index
	}
	metas, err := s.snaps.List()
	if err != nil || len(metas) == 0 {
		return 0
	}
	return metas[0].ConfigurationIndex
}

// changeVoters has one change committed, if the configuration is still the
// one at index.
func (s *Store) changeVoters(ctx context.Context, c VoterChange, index uint64) error {
	id := raft.ServerID(c.UUID)
	addr := serverAddress(id, c.Address)
	ctx, cancel := context.WithTimeout(ctx, changeWait)
	defer cancel()
	return s.do(ctx, func() error {
		var f raft.IndexFuture
		switch c.Action {
		case AddServer:
			f = s.raft.AddNonvoter(id, addr, index, changeWait)
		case Promote:
			f = s.raft.AddVoter(id, addr, index, changeWait)
		case Demote:
			f = s.raft.DemoteVoter(id, index, changeWait)
		case RemoveServer:
			f = s.raft.RemoveServer(id, index, changeWait)
		default:
			panic("raftstore: unknown voter action")
		}
		return s.awaitFuture(f)
	})
}
