package raftstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// maxInFlight bounds the commits under way: few enough that followers keep up,
	// and that receipts (256) outlive them.
	maxInFlight = 64
	// enqueueWait bounds the wait for raft to take an entry: beyond it the
	// entry was certainly not taken.
	enqueueWait = 2 * time.Second
)

// ErrHasState means that this node already takes part in a cluster, and will not
// found another.
var ErrHasState = errors.New("raftstore: this node already belongs to a cluster")

// Commit has the entry committed, and applied and published on this node. It
// blocks until then, or until the context ends.
//
// Errors: topology.ErrUnavailable (not done; a NotLeaderError where this node does
// not lead), ErrInvalid, and ErrUnknown: the entry may or may not become committed.
// Topology().Receipt(its ID) tells once it is applied, and to commit an entry with the
// same ID and commands again is safe.
//
// At most 64 entries are under way at once; more callers wait.
func (s *Store) Commit(ctx context.Context, e topology.Entry) (topology.Result, error) {
	if e.ID == "" {
		e.ID = rand.Text()
	}
	b, err := topology.EncodeEntry(e)
	if err != nil {
		return topology.Result{}, fmt.Errorf("%w: commit %s: %w", topology.ErrInvalid, e.ID, err)
	}
	if _, ok := s.Leading(); !ok {
		return topology.Result{}, s.notLeader()
	}
	select {
	case s.slots <- struct{}{}:
	case <-ctx.Done():
		return topology.Result{}, notDone(e.ID, ctx.Err())
	case <-s.life.Done():
		return topology.Result{}, notDone(e.ID, context.Cause(s.life))
	}
	if err := ctx.Err(); err != nil {
		s.release()
		return topology.Result{}, notDone(e.ID, err)
	}
	var response any // written before the call has returned
	err = s.do(ctx, func() error {
		defer s.release()
		f := s.raft.Apply(b, enqueueWait)
		if err := s.awaitFuture(f); err != nil {
			return err
		}
		response = f.Response()
		return nil
	})
	if err != nil {
		return topology.Result{}, s.notCommitted(e.ID, err)
	}
	r, ok := response.(topology.Result)
	if !ok {
		return topology.Result{}, unknown(e.ID, s.Err())
	}
	return r, nil
}

// release ends a commit, and has followers told of what it committed, whatever
// became of it, and whether or not anybody waited.
func (s *Store) release() {
	<-s.slots
	wakeup.Signal(s.nudge)
}

// notCommitted sorts the errors of a commit into not done and unknown.
func (s *Store) notCommitted(id string, err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return s.notLeader()
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return notDone(id, fmt.Errorf("raft took no entry for %v: %w", enqueueWait, err))
	}
	return unknown(id, err)
}

func (s *Store) notLeader() error {
	_, addr := s.Leader()
	return &topology.NotLeaderError{Leader: addr}
}

func notDone(id string, why error) error {
	return topology.OutcomeUnavailable.Errorf("raftstore: commit %s: not done: %w", id, why)
}

func unknown(id string, why error) error {
	return topology.OutcomeUnknown.Errorf("raftstore: commit %s: the outcome is unknown: %w", id, why)
}

// Bootstrap founds a cluster with this node as its only voter, and commits
// the Found command. It needs Run to be running. A node that takes part in a
// cluster returns ErrHasState at once and changes nothing; one that stopped
// halfway through founding its own finishes it.
func (s *Store) Bootstrap(ctx context.Context, found topology.Found) error {
	err := s.bootstrap(ctx, found)
	if err == nil || errors.Is(err, ErrHasState) {
		return err
	}
	return fmt.Errorf("raftstore: bootstrap: %w", err)
}

func (s *Store) bootstrap(ctx context.Context, found topology.Found) error {
	if err := found.Validate(); err != nil {
		return err
	}
	switch bound := s.c.Identity.ClusterID(); {
	case bound != "" && bound != found.ClusterID || s.Topology().Founded():
		return ErrHasState
	case !s.hasState():
		servers := []raft.Server{{Suffrage: raft.Voter, ID: s.id, Address: serverAddress(s.id, s.c.Address)}}
		err := s.do(ctx, func() error { return s.raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error() })
		if err != nil {
			return err
		}
	case !s.alone():
		return ErrHasState
	}
	if err := s.electSelf(ctx); err != nil {
		return err
	}
	if s.Topology().Founded() {
		return ErrHasState
	}
	r, err := s.Commit(ctx, topology.Entry{ID: "found-" + found.ClusterID, Commands: []topology.Command{found}})
	return cmp.Or(err, r.Err())
}

// electSelf returns when this node, the only voter, leads.
func (s *Store) electSelf(ctx context.Context) error {
	wake, cancel := s.Subscribe()
	defer cancel()
	if err := s.campaign(ctx); err != nil {
		return err
	}
	for {
		if _, ok := s.Leading(); ok {
			return nil
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return fmt.Errorf("this node does not lead yet: %w", ctx.Err())
		case <-s.life.Done():
			return context.Cause(s.life)
		}
	}
}
