package store

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/internal/storebackup"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Restoring a partition
//
// Suppose that node-1 is the primary, with followers on node-2 and node-3:
//
//  1. Node-1 keeps the pieces in a spool, and calls Load when it has all of them.
//  2. It names a new position, which no change leads to. So no replica can catch up across the restore.
//  3. It takes node-2 out, which copies. Node-3 stays in sync with its old data, so that the partition and its tables
//     keep a successor. If node-3 is promoted, the restore of the partition starts again there.
//  4. When node-2 is in sync, node-3 goes out and copies.
//
// The partition is restored if node-1 sees, in the epoch in which it has loaded, that every replica has either copied
// since, or must copy before it is in sync again. The same holds for an acknowledged write, so any later failover keeps
// the restored data, or counts as a loss.

// stateTimeout is how long a request waits for the state of a partition to change.
const stateTimeout = time.Second

// incomingPartition is the restore of one partition, for one run of the command and one epoch of this primary.
type incomingPartition struct {
	restoreID string
	promotion copyRequest
	pieces    spool
	isWhole   chan struct{} // closed when pieces has the last one

	// Store.mu guards these fields.
	state    storebackup.State
	received int64
	err      error
}

// continueRestore performs StepWrite or StepAwait on the primary.
func (s *Store) continueRestore(ctx context.Context, request *primaryRequest) (state storebackup.State, err error) {
	in, err := s.incomingFor(request)
	if err != nil {
		return "", err
	}
	seen := request.Restore.State
	if request.Restore.Step == storebackup.StepWrite {
		if !s.receivePiece(in, request.Restore.Piece) {
			return storebackup.StateMissing, nil
		}
		seen = ""
	}
	ctx, cancel := context.WithTimeout(ctx, stateTimeout)
	defer cancel()
	_ = s.await(ctx, request.Partition, func(*partition) bool { // After the timeout, the state is the same.
		state, err = in.state, in.err
		return state != seen || err != nil
	})
	if err != nil && s.checkPrimary(in.promotion) == nil {
		return "", fsm.OutcomeConflict.Errorf("%s cannot load partition-%d: %s; repair its database or stop that "+
			"node, and run the command again, or restore another backup",
			s.host.ID(), request.Partition, failures.PrintableError(err.Error()))
	} else if err != nil {
		return "", errNoLongerPrimary
	}
	return state, nil
}

// incomingFor returns the restore to which a request belongs, and begins it if necessary.
func (s *Store) incomingFor(request *primaryRequest) (*incomingPartition, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	in := &incomingPartition{
		restoreID: request.Restore.ID, promotion: request.promotion(),
		pieces: spool{dir: s.tempDir}, isWhole: make(chan struct{}), state: storebackup.StateMissing,
	}
	if err := s.checkCurrent(in); err != nil {
		return nil, err
	}
	if last := s.incoming[request.Partition]; last != nil && last.promotion.Epoch == request.Epoch {
		return last, nil // Each run begins an epoch.
	}
	s.incoming[request.Partition] = in
	s.goroutines.Go(func() { s.restorePartition(in) })
	return in, nil
}

// checkCurrent returns nil as long as the run and the epoch of a restore last.
func (s *Store) checkCurrent(in *incomingPartition) error {
	if err := checkRestoreID(s.ownership.Topology(), in.restoreID); err != nil {
		return err
	}
	return s.checkPrimary(in.promotion)
}

// receivePiece adds a piece, unless it is a repetition. It returns false if earlier ones are missing.
func (s *Store) receivePiece(in *incomingPartition, piece storebackup.Piece) bool {
	defer in.pieces.spill() // A failure of that reaches load.
	s.mu.Lock()
	defer s.mu.Unlock()
	isReceiving := in.state == storebackup.StateMissing || in.state == storebackup.StateReceiving
	if !isReceiving || piece.Offset != in.received {
		return piece.Offset <= in.received
	}
	in.pieces.appendFunc(func(memory []byte) []byte { return append(memory, piece.Bytes...) })
	in.state, in.received = storebackup.StateReceiving, in.received+int64(len(piece.Bytes))
	if piece.IsLast {
		in.state = storebackup.StateLoading
		close(in.isWhole)
	}
	return true
}

// restorePartition returns when the partition is restored, Load has failed, or the run or the epoch has ended.
func (s *Store) restorePartition(in *incomingPartition) {
	defer in.pieces.close()
	ctx, cancel := context.WithCancel(s.lifetime)
	defer cancel()
	s.goroutines.Go(func() {
		_ = s.ownership.WaitUntil(ctx, func() (bool, error) { return false, s.checkCurrent(in) })
		cancel()
	})
	select {
	case <-in.isWhole:
	case <-ctx.Done():
		return
	}
	err := s.within(ctx, s.copyTimeout(), func(ctx context.Context) error { return s.loadIncoming(ctx, in) })
	if ctx.Err() != nil {
		return
	}
	if in.pieces.close(); err != nil {
		s.setRestoreState(in, storebackup.StateLoading, err)
		return
	}
	// A copy waits until the primary has the version that began it. So each later one calls Save after Load.
	s.replaceFollowers(ctx, in, s.ownership.Topology().Version)
}

func (s *Store) setRestoreState(in *incomingPartition, state storebackup.State, err error) {
	s.mu.Lock()
	in.state, in.err = state, err
	s.mu.Unlock()
	s.released.Wake()
}

// loadIncoming calls Load, and names a new position.
func (s *Store) loadIncoming(ctx context.Context, in *incomingPartition) error {
	index := in.promotion.Partition
	return s.exclusively(ctx, index, func() error {
		generation := s.ownership.StoreGeneration()
		in.pieces.spill() // It waits for the last piece to reach the disk.
		if _, err := in.pieces.Read(nil); err != nil && in.received > 0 {
			return err // Load must not begin with a part of its input.
		}
		if err := s.checkCurrent(in); err != nil {
			return err
		}
		if err := s.loadPartition(ctx, index, &in.pieces); err != nil {
			return err
		}
		if err := s.bookmarks.verify(ctx); err != nil {
			return err
		}
		p := s.lockPartition(index)
		defer s.mu.Unlock()
		if generation != s.generation {
			return fmt.Errorf("%w: check the database", errDataReplaced)
		}
		p.progress = progress{} // A learner may have made the primary name a position during Load.
		p.lead(in.promotion.Epoch)
		return nil
	})
}

// replaceFollowers makes the followers copy, until the partition is restored or ctx is done.
func (s *Store) replaceFollowers(ctx context.Context, in *incomingPartition, loadedAt uint64) {
	changed, unsubscribe := s.host.Subscribe()
	defer unsubscribe()
	for ctx.Err() == nil {
		t := s.ownership.Topology()
		p := t.Partitions[in.promotion.Partition]
		if p.Epoch != in.promotion.Epoch || p.Primary != s.host.ID() {
			return
		}
		state, commands := planFollowers(t, p, loadedAt)
		s.setRestoreState(in, state, nil)
		switch {
		case state == storebackup.StateRestored:
			return
		case len(commands) == 0:
			wakeup.Wait(ctx, changed)
		case s.host.Operate(ctx, commands...) != nil || s.ownership.Topology() == t:
			wakeup.Sleep(ctx, retryInterval) // This node's topology is behind, or the cluster has no leader.
		}
	}
}

// planFollowers returns the state of a partition whose primary had loaded it by the topology version loadedAt, and the
// commands to commit next, in one entry. They blame no node.
func planFollowers(t *topology.Topology, p *topology.Partition, loadedAt uint64) (storebackup.State, []fsm.Command) {
	const keptInSync = 2 // the primary and a successor
	isCopying, hasOldData := awaitsCopy(t, p), false
	for _, r := range p.Replicas {
		mayBeOld := r.Session <= loadedAt || r.Readmitted
		if isTrusted := r.UpToDate || (mayBeOld && r.TakesWrites()); r.Node == p.Primary || !isTrusted {
			continue
		}
		hasOldData = true
		isNeeded := t.MustStayInSync(p, &r)
		if r.State == topology.ReplicaInSync && isCopying && (isNeeded || p.InSync() <= keptInSync) {
			continue
		}
		commands := []fsm.Command{fsm.MarkReplica{
			Partition: p.Index, Epoch: p.Epoch, Node: r.Node, Session: r.Session,
			KeepsMinimum: !isNeeded, Transient: true,
		}}
		if isNeeded { // A replica that is only out would be readmitted immediately, because it has missed no write.
			commands = append(commands, fsm.ResetReplica{Partition: p.Index, Node: r.Node})
		}
		return storebackup.StateCopying, commands
	}
	switch {
	case hasOldData || isCopying:
		return storebackup.StateCopying, nil
	case t.LacksMinimum(p):
		return storebackup.StateBlocked, nil
	}
	return storebackup.StateRestored, nil
}

// awaitsCopy reports whether the planner counts on a copy of p to a running node.
func awaitsCopy(t *topology.Topology, p *topology.Partition) bool {
	return slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
		return r.NeedsCopy() && !r.CopyFailed() && t.Active(r.Node) && t.Node(r.Node).CanServe()
	})
}
