package store

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Uncertainty
//
// Sometimes a primary cannot name the changes that its followers may lack: until they have told it their progress at
// the start of its epoch, if its history is too short, or after more failed writes than it can keep. The keys are then
// uncertain, and their reads wait until each follower has cleared that up, is out, or has returned from there.
//
// The usual repair brings that about, unless the partition cannot spare the follower. So once a read waits, the primary
// takes a working follower out even then, and writes fail until it has caught up.

const (
	// roundInterval is the pause between two attempts to end an uncertainty, unless the topology changes.
	roundInterval = 200 * time.Millisecond
	// filterSlots is the size of the filter of uncertain keys, in bits.
	filterSlots = 1 << 19
	// maxWrittenKeys limits uncertainty.written. With more, the primary forgets its inheritance.
	maxWrittenKeys = 1 << 16
)

// uncertainty says which keys a failover could lose besides the unsettled ones. Store.mu guards its fields.
type uncertainty struct {
	// version is that of the topology when the uncertainty last grew. A replica with a later session has all that it
	// covers.
	version uint64
	// filter has a bit for the hash of each uncertain key. If it is nil, all keys are uncertain, except for written.
	filter *[filterSlots / 64]uint64
	// inherited is nil unless the uncertainty is only about the start of the epoch. written has the keys that have
	// changed since, and cleared the followers that lack only unsettled keys.
	inherited *inheritance
	written   map[string]struct{}
	cleared   []string
	// blocksReads is false while only replicas that are out remain to be asked. They may be readmitted without a copy.
	blocksReads bool
	hasServed   bool // blocksReads has been false
	hasReader   bool // a read has waited

	changed event
	wake    chan struct{} // wakes resolveUncertainty
}

// covers reports whether the reads of a key must wait. A nil uncertainty covers no key.
func (u *uncertainty) covers(key string) bool {
	if u == nil || !u.blocksReads {
		return false
	}
	if u.filter != nil {
		slot := slotOf(key, filterSlots)
		return u.filter[slot/64]&(1<<(slot%64)) != 0
	}
	_, isWritten := u.written[key]
	return !isWritten
}

func (u *uncertainty) noteReader() {
	if !u.hasReader {
		u.hasReader = true
		wakeup.Signal(u.wake)
	}
}

// noteWrite records that the inherited value of a key no longer matters. A nil uncertainty records nothing.
func (u *uncertainty) noteWrite(key string) {
	switch {
	case u == nil || u.inherited == nil:
	case len(u.written) == maxWrittenKeys:
		u.forgetInheritance()
	default:
		u.written[key] = struct{}{}
		u.changed.announce()
	}
}

func (u *uncertainty) forgetInheritance() { u.inherited, u.written, u.cleared = nil, nil, nil }

func (u *uncertainty) end() {
	u.changed.announce()
	wakeup.Signal(u.wake)
}

// suspects returns the followers that could be promoted with less than the uncertainty covers.
func (u *uncertainty) suspects(p *topology.Partition) (suspects []*topology.Replica) {
	for i := range p.Replicas {
		r := &p.Replicas[i]
		mayBeOld := r.Session <= u.version || r.Readmitted
		isCopyingInheritance := u.inherited != nil && r.State == topology.ReplicaLearner
		isTrusted := r.UpToDate || (mayBeOld && r.TakesWrites() && !isCopyingInheritance)
		if isTrusted && r.Node != p.Primary && !slices.Contains(u.cleared, r.Node) {
			suspects = append(suspects, r)
		}
	}
	return suspects
}

// inheritLocked begins the term of a new primary, before that names a position. The caller holds s.mu.
func (s *Store) inheritLocked(p *partition, epoch uint64) {
	if p.term != nil && p.term.epoch == epoch { // A handover was canceled.
		return
	}
	t := s.beginTermLocked(p, epoch)
	if p.progress != exactly(position{}) {
		in := &inheritance{
			partition: p.index, epoch: epoch, progress: p.progress, past: s.history.snapshot(),
			hasForgotten: p.hasForgotten || (p.hasRestarted && p.progress.unsureIn != 0),
		}
		if p.loose != nil && !p.progress.isExact() {
			in.loose = p.loose.byKey
		}
		s.beginUncertaintyLocked(t, &uncertainty{inherited: in, written: make(map[string]struct{})})
	}
	s.dropLooseLocked(p)
	p.hasRestarted, p.hasForgotten = false, false
	s.publishLocked(t)
}

// markUncertainLocked makes a key uncertain whose last change the primary cannot resend. The caller holds s.mu.
func (s *Store) markUncertainLocked(t *term, key string) {
	if t.uncertainty == nil {
		s.beginUncertaintyLocked(t, &uncertainty{filter: new([filterSlots / 64]uint64)})
	}
	u := t.uncertainty
	u.forgetInheritance()
	u.version, u.blocksReads = s.ownership.Topology().Version, true
	if slot := slotOf(key, filterSlots); u.filter != nil {
		u.filter[slot/64] |= 1 << (slot % 64)
	}
	s.publishLocked(t)
	if p := s.partitions[t.partition]; p.failed[key] != nil { // A catch-up would lack the change.
		s.giveUpLocked(p)
	}
}

func (s *Store) beginUncertaintyLocked(t *term, u *uncertainty) {
	u.version, u.blocksReads, u.wake = s.ownership.Topology().Version, true, make(chan struct{}, 1)
	t.uncertainty = u
	s.goroutines.Go(func() { s.resolveUncertainty(t, u) })
}

// resolveUncertainty runs until an uncertainty or its term has ended.
func (s *Store) resolveUncertainty(t *term, u *uncertainty) {
	topologyChanged, unsubscribe := s.host.Subscribe()
	defer unsubscribe()
	for pause := (<-chan time.Time)(nil); ; {
		known := s.ownership.Topology()
		r := s.reviewUncertainty(t, u, known)
		if r == nil {
			return
		}
		if len(r.questioned) > 0 && pause == nil {
			states := s.askFollowers(known, t, r)
			if s.clearFollowers(t, u, r.inherited, states) {
				continue
			}
			if r.hasReader {
				s.takeOutSuspect(known, known.Partitions[t.partition], r, states)
			}
			pause = time.After(roundInterval)
		}
		select {
		case <-pause:
			pause = nil
		case <-u.wake:
			pause = nil
		case <-topologyChanged:
		case <-s.lifetime.Done():
			return
		}
	}
}

// round is one attempt to end an uncertainty.
type round struct {
	inherited *inheritance
	hasReader bool
	// questioned has the suspects that take writes. It is empty if there is nothing to ask or to decide yet.
	questioned []*topology.Replica
	at         position // of the primary
}

// reviewUncertainty adapts an uncertainty to a topology. It returns nil if the uncertainty has ended.
func (s *Store) reviewUncertainty(t *term, u *uncertainty, known *topology.Topology) *round {
	p := s.lockPartition(t.partition)
	defer s.mu.Unlock()
	assigned := known.Partitions[t.partition]
	if t.uncertainty != u {
		return nil
	}
	if assigned.Epoch != t.epoch {
		s.endTermLocked(p)
		return nil
	}
	defer s.publishLocked(t)
	defer u.changed.announce()
	suspects := u.suspects(assigned)
	if len(suspects) == 0 && known.Version >= u.version && p.abandoned == 0 {
		t.uncertainty = nil
		return nil
	}
	r := &round{inherited: u.inherited, hasReader: u.hasReader, at: p.progress.complete}
	receivers := slices.DeleteFunc(suspects, func(r *topology.Replica) bool { return !r.TakesWrites() })
	u.blocksReads = u.inherited == nil || len(receivers) > 0
	u.hasServed = u.hasServed || !u.blocksReads
	if u.inherited != nil || u.hasReader {
		r.questioned = receivers
	}
	return r
}

// clearFollowers makes the keys unsettled that some followers may lack, and reports whether the suspects have changed.
func (s *Store) clearFollowers(
	t *term, u *uncertainty, in *inheritance, states map[string]followerState,
) (hasChanged bool) {
	if in == nil {
		return false
	}
	for _, state := range states {
		if in.hasForgotten && state.showsFailedWriteBefore(in.epoch) { // Any other follower may lack that write.
			in.hasForgotten = false
			s.mu.Lock()
			u.cleared = nil
			s.mu.Unlock()
			return true
		}
	}
	for nodeID, state := range states {
		if lacked, ok := in.lackedBy(state); ok && s.clearFollower(t, u, nodeID, lacked) {
			hasChanged = true
		}
	}
	return hasChanged
}

func (s *Store) clearFollower(t *term, u *uncertainty, nodeID string, lacked map[string]Change) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t.uncertainty != u || u.inherited == nil {
		return false
	}
	maps.DeleteFunc(lacked, func(key string, _ Change) bool {
		_, isWritten := u.written[key]
		return isWritten
	})
	for _, change := range lacked {
		if !s.keepLocked(t, change) {
			s.markUncertainLocked(t, change.Key)
			return false
		}
	}
	u.cleared = append(u.cleared, nodeID)
	if u.hasServed {
		s.goroutines.Go(func() { s.resendAll(t, lacked) })
	}
	return true
}

// resendAll settles the keys that a readmitted follower lacks. Reads may have returned them while it was out.
func (s *Store) resendAll(t *term, lacked map[string]Change) {
	var resends errgroup.Group
	resends.SetLimit(maxConcurrentRepeats)
	for key := range lacked {
		resends.Go(func() error {
			return s.awaitSettled(s.lifetime, ownership.Token{Partition: t.partition, Epoch: t.epoch}, key)
		})
	}
	_ = resends.Wait() // After a failure, the next read tries again.
}

// takeOutSuspect takes out at most one follower, for the reads that wait. After a failure, the next round tries again.
func (s *Store) takeOutSuspect(t *topology.Topology, p *topology.Partition, r *round, states map[string]followerState) {
	ctx, cancel := context.WithTimeout(s.lifetime, compareTimeout)
	defer cancel()
	chosen := suspectToTakeOut(t, p, r.questioned, states)
	switch {
	case chosen == nil || !s.isRegisteredIn(s.ownership.Topology()):
	case s.ownership.Topology().Partitions[p.Index].Version != p.Version:
	case !t.MustStayInSync(p, chosen):
		_ = s.takeOut(ctx, p, chosen)
	default: // A replica that is only out would be readmitted immediately, because it has missed no write.
		_ = s.host.Operate(ctx, fsm.MarkReplica{
			Partition: p.Index, Epoch: p.Epoch, Node: chosen.Node, Session: chosen.Session, Transient: true,
		}, fsm.ResetReplica{Partition: p.Index, Node: chosen.Node})
	}
}

// suspectToTakeOut returns one of the suspects, or nil. states has those that have responded.
//
// A follower that is silent or failing goes only if the partition can spare it, and the remaining ones work, because
// the primary could be the faulty one. A working one goes in any case, unless another replica copies, or fails to.
func suspectToTakeOut(
	t *topology.Topology, p *topology.Partition, suspects []*topology.Replica, states map[string]followerState,
) *topology.Replica {
	works := func(r *topology.Replica) bool {
		state, hasResponded := states[r.Node]
		return hasResponded && !state.IsFailing
	}
	if broken := slices.DeleteFunc(slices.Clone(suspects), works); len(broken) > 0 {
		if len(broken) == 1 && p.InSync() > 2 && canSpare(t, p, broken[0].Node) {
			return broken[0]
		}
		return nil
	}
	for _, r := range suspects {
		if canSpare(t, p, r.Node) {
			return r
		}
	}
	hasFailedCopy := slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool { return r.CopyFailed() })
	if awaitsCopy(t, p) || hasFailedCopy || p.Move != nil || t.Splitting != nil {
		return nil
	}
	return suspects[0]
}

// progressRequest asks a follower for its followerState.
type progressRequest struct{ Partition, PartitionCount int }

// askFollowers returns the states of the questioned followers that have responded.
func (s *Store) askFollowers(known *topology.Topology, t *term, r *round) map[string]followerState {
	ctx, cancel := context.WithTimeout(s.lifetime, 2*arrivalTimeout)
	defer cancel()
	states := make(map[string]followerState)
	var requests sync.WaitGroup
	var mu sync.Mutex
	for _, follower := range r.questioned {
		requests.Go(func() {
			var state followerState
			request := progressRequest{Partition: t.partition, PartitionCount: len(known.Partitions)}
			err := s.request(ctx, follower.Node, progressProtocol, request, &state)
			if err != nil && ctx.Err() == nil {
				state, err = s.askByComparison(ctx, known, t, follower.Node, r.at)
			}
			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				states[follower.Node] = state
			}
		})
	}
	requests.Wait()
	return states
}

// askByComparison asks a follower of release 0.1.0, which can only say whether it equals the primary.
func (s *Store) askByComparison(
	ctx context.Context, known *topology.Topology, t *term, nodeID string, at position,
) (followerState, error) {
	request := compareRequest{
		Version: known.Version, PartitionCount: len(known.Partitions),
		Targets: map[int]target{t.partition: {Epoch: t.epoch, At: at}},
	}
	var standings map[int]standing
	if err := s.request(ctx, nodeID, compareProtocol, request, &standings); err != nil {
		return followerState{}, err
	}
	if standings[t.partition] == standingEqual {
		return followerState{IsKnown: true, Complete: at, Newest: at}, nil
	}
	return followerState{IsFailing: standings[t.partition] == standingUnclear}, nil
}

// serveProgress responds to one progressRequest.
func (s *Store) serveProgress(ctx context.Context, conn net.Conn) error {
	var request progressRequest
	if err := json.NewDecoder(io.LimitReader(conn, maxJSONBytes)).Decode(&request); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, arrivalTimeout)
	defer cancel()
	if err := s.awaitPartitions(ctx, request.PartitionCount); err != nil {
		return err
	}
	if request.Partition < 0 || request.Partition >= request.PartitionCount {
		return errMalformed
	}
	var state followerState
	err := s.await(ctx, request.Partition, func(p *partition) bool {
		state = followerState{
			IsKnown: p.progress.isKnown, Complete: p.progress.complete, Newest: p.progress.newest,
			HasForgotten: p.hasForgotten,
		}
		return !p.isAssumed
	})
	if err != nil {
		return err
	}
	state.IsFailing = s.calls.hasFailedSince(request.Partition, time.Now().Add(-quietPeriod))
	return respond(conn, state)
}
