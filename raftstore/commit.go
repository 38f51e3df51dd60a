package raftstore

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/internal/transport"
)

const (
	// maxInFlight limits concurrent commits. It is low enough for followers to keep up, and for the
	// topology's 256 receipts to cover every commit in flight.
	maxInFlight = 64
	// enqueueTimeout limits the wait for Raft to accept an entry. After this timeout the entry is certainly
	// not in the log.
	enqueueTimeout = 2 * time.Second
)

// ErrHasState is returned by Bootstrap when this node already belongs to a cluster.
var ErrHasState = errors.New("raftstore: this node already belongs to a cluster")

// Commit appends an entry to the Raft log. It blocks until the entry is committed and applied on this node,
// or until ctx is canceled. At most 64 commits are in flight; further callers wait. An entry without an ID
// gets a random one.
//
// An error matches one of three sentinels. topology.ErrInvalid means that the entry cannot be encoded.
// topology.ErrUnavailable means that it was not appended; on a follower the error is a NotLeaderError.
// topology.ErrUnknown means that the entry may or may not commit. In that case fsm.FindReceipt reports the
// result once the entry is applied, and a retry with the same ID and commands is safe.
func (s *Store) Commit(ctx context.Context, e fsm.Entry) (fsm.Result, error) {
	if e.ID == "" {
		e.ID = rand.Text()
	}
	encoded, err := fsm.EncodeEntryAt(s.Topology().ClusterVersion, e)
	if err != nil {
		return fsm.Result{}, fmt.Errorf("%w: commit %s: %w", topology.ErrInvalid, e.ID, err)
	}
	if _, ok := s.Leading(); !ok {
		return fsm.Result{}, s.notLeaderError()
	}
	select {
	case s.commitSlots <- struct{}{}:
	case <-ctx.Done():
		return fsm.Result{}, unavailableError(e.ID, ctx.Err())
	case <-s.ctx.Done():
		return fsm.Result{}, unavailableError(e.ID, context.Cause(s.ctx))
	}
	if err := ctx.Err(); err != nil {
		s.finishCommit()
		return fsm.Result{}, unavailableError(e.ID, err)
	}
	var response any // valid only if runCall returns nil
	err = s.runCall(ctx, func() error {
		defer s.finishCommit()
		future := s.raft.Apply(encoded, enqueueTimeout)
		if err := s.awaitFuture(future); err != nil {
			return err
		}
		response = future.Response()
		return nil
	})
	if err != nil {
		return fsm.Result{}, s.classifyCommitError(e.ID, err)
	}
	result, ok := response.(fsm.Result)
	if !ok {
		return fsm.Result{}, unknownOutcomeError(e.ID, s.Err())
	}
	return result, nil
}

// finishCommit frees the commit's slot and triggers a broadcast of the commit index. It runs whatever the
// outcome was, and even if the caller has stopped waiting.
func (s *Store) finishCommit() {
	<-s.commitSlots
	wakeup.Signal(s.broadcastNeeded)
}

// classifyCommitError maps an error from Raft to "not appended" or "outcome unknown".
func (s *Store) classifyCommitError(id string, err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return s.notLeaderError()
	case errors.Is(err, raft.ErrEnqueueTimeout):
		cause := fmt.Errorf("the entry was not accepted by Raft within %v: %w", enqueueTimeout, err)
		return unavailableError(id, cause)
	}
	return unknownOutcomeError(id, err)
}

func (s *Store) notLeaderError() error {
	_, addr := s.Leader()
	return &fsm.NotLeaderError{Leader: addr}
}

func unavailableError(id string, cause error) error {
	return fsm.OutcomeUnavailable.Errorf("raftstore: commit %s: not appended: %w", id, cause)
}

func unknownOutcomeError(id string, cause error) error {
	return fsm.OutcomeUnknown.Errorf("raftstore: commit %s: the outcome is unknown: %w", id, cause)
}

// Bootstrap creates a cluster with this node as its only voter, and commits the cluster's first command. Run
// must be running. If the node already belongs to a cluster, Bootstrap changes nothing and returns
// ErrHasState. If an earlier Bootstrap on this node was interrupted, this call completes it.
func (s *Store) Bootstrap(ctx context.Context, cmd fsm.Bootstrap) error {
	err := s.bootstrap(ctx, cmd)
	if err == nil || errors.Is(err, ErrHasState) {
		return err
	}
	return fmt.Errorf("raftstore: bootstrap: %w", err)
}

func (s *Store) bootstrap(ctx context.Context, cmd fsm.Bootstrap) error {
	if err := cmd.Validate(); err != nil {
		return err
	}
	knownClusterID := s.config.Identity.ClusterID()
	switch {
	case (knownClusterID != "" && knownClusterID != cmd.ClusterID) || s.Topology().Bootstrapped():
		return ErrHasState
	case !s.hasState():
		addr := transport.ServerAddress(s.id, s.config.Address)
		servers := []raft.Server{{Suffrage: raft.Voter, ID: s.id, Address: addr}}
		err := s.runCall(ctx, func() error {
			return s.awaitFuture(s.raft.BootstrapCluster(raft.Configuration{Servers: servers}))
		})
		if err != nil {
			return err
		}
	case !s.isSoleVoter():
		return ErrHasState
	}
	if err := s.electSelf(ctx); err != nil {
		return err
	}
	if s.Topology().Bootstrapped() {
		return ErrHasState
	}
	result, err := s.Commit(ctx, fsm.Entry{ID: "found-" + cmd.ClusterID, Commands: []fsm.Command{cmd}})
	return cmp.Or(err, result.Err())
}

// electSelf starts an election on the only voter, and waits until this node leads.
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
		case <-s.ctx.Done():
			return context.Cause(s.ctx)
		}
	}
}
