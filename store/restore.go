package store

import (
	"context"
	"fmt"
	"net/http"

	"github.com/skshohagmiah/clusterkit"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Restores
//
// Load is not atomic, and a failover during it promotes a follower with the old data. So the topology has a mark for
// as long as any partition may have the wrong data, and the whole store refuses calls until the mark is gone:
//
//  1. One commit sets the mark, which is Topology.Restore, and begins a new epoch in every partition. The epoch ends
//     the calls that have not seen the mark.
//  2. "clusterkit restore" sends each partition to its primary, which loads it and makes its followers copy.
//     restore_partition.go has that part. If the primary changes in the meantime, the command sends it again.
//  3. When every partition has been restored, one commit removes the mark, and publishes the tables of the backup.
//     It fails if a partition has lost data since step 1. Nothing else removes the mark.
//
// No progress outlives a process, so a repeated command loads everything again.

var errRestoring = fmt.Errorf(`%w: a restore of the store is unfinished: wait for "clusterkit restore", `+
	"or run it again if it was interrupted", clusterkit.ErrUnavailable)

// checkNotRestoring must run inside a read or a write, whose epoch then covers the rest of that call.
func (s *Store) checkNotRestoring() error {
	if s.ownership.Topology().Restore.ReplacesStore() {
		return errRestoring
	}
	return nil
}

// checkRestoreID returns ErrConflict unless the mark is that of a run.
func checkRestoreID(t *topology.Topology, id string) error {
	if id == "" || !t.Restore.ReplacesStore() || t.Restore.ID != id {
		return fsm.OutcomeConflict.Errorf("the restore was discarded, or another one has begun")
	}
	return nil
}

// serveRestore serves POST /backup/store.
func (s *Store) serveRestore(w http.ResponseWriter, r *http.Request) error {
	release, err := ckhttp.ReserveBytes(access.FromContext(r.Context()), maxRequestBytes)
	if err != nil {
		return err
	}
	defer release()
	var in storebackup.RestoreRequest
	if err := ckhttp.DecodeJSON(w, r, &in, maxRequestBytes); err != nil {
		return err
	}
	t, err := s.host.API().BootstrappedTopology()
	if err != nil {
		return err
	}
	if in.Layout != layoutOf(t) {
		return fsm.OutcomeConflict.Errorf("the store of the backup has %v, and this cluster has %v: "+
			"restore into a new cluster with the PARTITION_COUNT and the HASH of the backup", in.Layout, layoutOf(t))
	}
	begin := fsm.BeginRestore{ID: in.ID, Source: topology.StoreSource(in.Layout.Partitions), RaisesTokens: true}
	var reply primaryReply
	switch in.Step {
	case storebackup.StepCheck:
		if err = begin.Check(t); err == nil && !t.Restore.ReplacesStore() { // A half-loaded store has nothing to lose.
			err = s.checkReplaceable(r.Context(), t, &in)
		}
	case storebackup.StepBegin:
		if begin.Command = in.Command; begin.Command != "" {
			err = begin.Check(t) // An older release must never find the command in its log.
		}
		if err == nil {
			err = s.host.Operate(r.Context(), begin)
		}
	case storebackup.StepWrite, storebackup.StepAwait:
		reply, err = s.askPrimary(r.Context(), primaryRequest{Partition: in.Piece.Partition, Restore: &in})
	case storebackup.StepFinish:
		err = s.finishRestore(r.Context(), in.ID)
	default:
		err = fsm.OutcomeInvalid.Errorf(`a restore has no step %.30q: use "clusterkit restore"`, in.Step)
	}
	if err != nil {
		return err
	}
	return ckhttp.WriteOK(w, storebackup.RestoreResponse{Version: s.ownership.Topology().Version, State: reply.State})
}

// checkReplaceable returns an error if a restore could not end, or would replace a store in use without permission.
// A search for rows could take long, so it goes by what the nodes know.
func (s *Store) checkReplaceable(ctx context.Context, t *topology.Topology, in *storebackup.RestoreRequest) error {
	isUsed, err := s.askEachPrimary(ctx)
	if err != nil {
		return err
	}
	if !in.Overwrite && (isUsed || in.ClusterID == t.ClusterID) {
		return fsm.OutcomeConflict.Errorf("the store of this cluster has been in use: " +
			"pass --overwrite to replace all its data, or restore only tables with --table")
	}
	t = s.ownership.Topology()
	for _, p := range t.Partitions {
		if t.LacksMinimum(p) && !awaitsCopy(t, p) {
			return fsm.OutcomeUnavailable.Errorf("%s has too few in-sync replicas for a restore: "+
				"start the nodes that are down", p.ID)
		}
	}
	return nil
}

// askEachPrimary waits until each node with primary roles has this node's topology, and serves one of them.
// It reports whether the store has been used on any of them.
func (s *Store) askEachPrimary(ctx context.Context) (isUsed bool, err error) {
	isAsked := make(map[string]bool)
	for _, p := range s.ownership.Topology().Partitions {
		if p.Primary != "" && isAsked[p.Primary] {
			continue
		}
		isAsked[p.Primary] = true
		reply, err := s.askPrimary(ctx, primaryRequest{Partition: p.Index})
		if err != nil {
			return false, err
		}
		isUsed = isUsed || reply.IsUsed
	}
	return isUsed, nil
}

// isUsed reports whether a replica has left the position of a new partition, by a write, a restore or a crash.
func (s *Store) isUsed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.partitions {
		if p.progress.newest != (position{}) {
			return true
		}
	}
	return false
}

// finishRestore removes the mark, unless the tables have.
func (s *Store) finishRestore(ctx context.Context, id string) error {
	if t := s.ownership.Topology(); t.PublishedRestore != id {
		if err := s.publishRestore(ctx, t, id); err != nil {
			return err
		}
	}
	// The operator's next call should succeed. But the restore is complete, even if a primary has just failed.
	_, _ = s.askEachPrimary(ctx)
	return nil
}

func (s *Store) publishRestore(ctx context.Context, t *topology.Topology, id string) error {
	if err := checkRestoreID(t, id); err != nil {
		return err
	}
	if len(t.Restore.Tables) > 0 {
		return fsm.OutcomeConflict.Errorf("the restore has tables, which must publish it")
	}
	// Without tables the seal stops nothing, but a publication needs one.
	err := s.host.Operate(ctx, fsm.SealRestore{ID: id, Node: s.host.ID(), Attempt: t.Restore.Attempt})
	if sealed := s.ownership.Topology().Restore; err == nil && sealed != nil {
		err = s.host.Operate(ctx, fsm.PublishRestore{ID: id, SealedAt: sealed.SealedAt})
	}
	if s.ownership.Topology().PublishedRestore == id { // An earlier attempt may have been in flight.
		return nil
	}
	return err
}
