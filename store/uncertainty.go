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
)

// Uncertainty
//
// Sometimes a primary cannot resend the changes that its followers may lack: until they have told it their progress at
// the start of its epoch, after more failed writes than it can keep, or if a crash has left only their keys. The keys
// are then uncertain, and their reads wait until each follower has cleared that up, is out, or has returned from there.
//
// That wait is short, and takes no follower out. The partition may need the follower, and a copy can take minutes.

const (
	// roundInterval is the pause between two attempts to end an uncertainty, unless the topology changes.
	roundInterval = 200 * time.Millisecond
	// answerTimeout is how long the reads of a new primary wait for the progress of a follower.
	answerTimeout = 2 * arrivalTimeout
	// repairTimeout is how long after a failed write the reads of uncertain keys wait for the repair. It is less than
	// settleTimeout, so that no read fails that begins after the fault.
	repairTimeout = settleTimeout - time.Second/2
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
	// filter has a bit for the hash of each uncertain key. If it is nil, inherited makes all keys uncertain, except
	// for written.
	filter *[filterSlots / 64]uint64
	// inherited is nil unless the uncertainty is only about the start of the epoch. written has the keys that have
	// changed since, and cleared the followers that lack only unsettled keys.
	inherited *inheritance
	written   map[string]struct{}
	cleared   []string
	// blocksReads is false after deadline, and while only replicas that are out remain to be asked. They may be
	// readmitted without a copy.
	blocksReads bool
	deadline    time.Time
	hasServed   bool // blocksReads has been false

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
	return u.inherited != nil && !isWritten
}

// noteFailure records that the fault persists, so that no repair can have ended. A nil uncertainty records nothing.
func (u *uncertainty) noteFailure() {
	if u != nil && u.filter != nil {
		u.deadline = time.Now().Add(repairTimeout)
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

// resolver begins and ends the uncertainties of the store's terms.
type resolver struct{ *Store }

// inheritLocked begins the term of a new primary, before that names a position. The caller holds s.mu.
func (s resolver) inheritLocked(p *partition, epoch uint64) {
	if p.term != nil && p.term.epoch == epoch { // A handover was canceled.
		return
	}
	t := s.beginTermLocked(p, epoch)
	if in := p.inheritance(epoch); in != nil {
		in.past = s.history.snapshotWithEarlier()
		for _, change := range in.loose { // Not even this node is sure to have them.
			s.keepLocked(t, change)
		}
		s.beginUncertaintyLocked(t, &uncertainty{
			inherited: in, written: make(map[string]struct{}), deadline: time.Now().Add(answerTimeout),
		})
	} else {
		for _, key := range s.failedKeys[p.index] {
			s.markUncertainLocked(t, string(key))
		}
	}
	delete(s.failedKeys, p.index)
	s.dropLooseLocked(p)
	s.publishLocked(t)
}

// markUncertainLocked makes a key uncertain whose last change the primary cannot resend. The caller holds s.mu.
func (s resolver) markUncertainLocked(t *term, key string) {
	if t.uncertainty == nil {
		s.beginUncertaintyLocked(t, new(uncertainty))
	}
	u := t.uncertainty
	u.forgetInheritance()
	u.version, u.blocksReads = s.ownership.Topology().Version, true
	if u.filter == nil {
		u.filter = new([filterSlots / 64]uint64)
	}
	slot := slotOf(key, filterSlots)
	u.filter[slot/64] |= 1 << (slot % 64)
	u.noteFailure()
	s.publishLocked(t)
	if p := s.partitions[t.partition]; p.failed[key] != nil { // A catch-up would lack the change.
		s.giveUpLocked(p)
	}
}

func (s resolver) beginUncertaintyLocked(t *term, u *uncertainty) {
	u.version, u.blocksReads, u.wake = s.ownership.Topology().Version, true, make(chan struct{}, 1)
	t.uncertainty = u
	s.goroutines.Go(func() { s.resolveUncertainty(t, u) })
}

// resolveUncertainty runs until an uncertainty or its term has ended.
func (s resolver) resolveUncertainty(t *term, u *uncertainty) {
	topologyChanged, unsubscribe := s.host.Subscribe()
	defer unsubscribe()
	for pause := (<-chan time.Time)(nil); ; {
		known := s.ownership.Topology()
		r := s.reviewUncertainty(t, u, known)
		if r == nil {
			return
		}
		if len(r.questioned) > 0 && pause == nil {
			if s.clearFollowers(t, u, r, s.askFollowers(known, t, r)) {
				continue
			}
			pause = time.After(roundInterval)
		}
		var expiry <-chan time.Time
		if !r.deadline.IsZero() {
			expiry = time.After(time.Until(r.deadline))
		}
		select {
		case <-pause:
			pause = nil
		case <-u.wake:
			pause = nil
		case <-expiry:
		case <-topologyChanged:
		case <-s.lifetime.Done():
			return
		}
	}
}

// round is one attempt to end an uncertainty.
type round struct {
	inherited *inheritance
	deadline  time.Time // zero unless reads wait
	// questioned has the suspects that take writes. It is empty if there is nothing to ask.
	questioned []*topology.Replica
	at         position // of the primary
}

// reviewUncertainty adapts an uncertainty to a topology. It returns nil if the uncertainty has ended.
func (s resolver) reviewUncertainty(t *term, u *uncertainty, known *topology.Topology) *round {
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
	isCleared := len(suspects) == 0 && known.Version >= u.version && p.abandoned == 0
	if isCleared || (u.inherited == nil && u.filter == nil) {
		t.uncertainty = nil
		return nil
	}
	r := &round{inherited: u.inherited, at: p.progress.complete}
	receivers := slices.DeleteFunc(suspects, func(r *topology.Replica) bool { return !r.TakesWrites() })
	u.blocksReads = time.Now().Before(u.deadline) && (u.inherited == nil || len(receivers) > 0)
	u.hasServed = u.hasServed || !u.blocksReads
	if u.blocksReads {
		r.deadline = u.deadline
	}
	if u.inherited != nil {
		r.questioned = receivers
	}
	return r
}

// clearFollowers makes the keys unsettled that some followers may lack, and reports whether the suspects have changed.
func (s resolver) clearFollowers(t *term, u *uncertainty, r *round, states map[string]followerState) (hasChanged bool) {
	for nodeID, state := range states {
		if s.clearFollower(t, u, nodeID, r.inherited.lackedBy(state)) {
			hasChanged = true
		}
	}
	return hasChanged
}

func (s resolver) clearFollower(t *term, u *uncertainty, nodeID string, lacked map[string]Change) bool {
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
		}
	}
	if u.inherited != nil {
		u.cleared = append(u.cleared, nodeID)
	}
	if u.hasServed && len(lacked) > 0 {
		s.goroutines.Go(func() { s.resendAll(t, lacked) })
	}
	return true
}

// resendAll settles the keys that a follower lacks. Reads may have returned them while it was out or silent.
func (s resolver) resendAll(t *term, lacked map[string]Change) {
	// Below the minimum, a resend would make a replica copy that is about to return.
	err := s.ownership.WaitUntil(s.lifetime, func() (bool, error) {
		known := s.ownership.Topology()
		p := known.Partitions[t.partition]
		if p.Epoch != t.epoch {
			return false, errNoLongerPrimary
		}
		return !known.LacksMinimum(p), nil
	})
	if err != nil {
		return
	}
	var resends errgroup.Group
	resends.SetLimit(maxConcurrentRepeats)
	for key := range lacked {
		resends.Go(func() error {
			return s.awaitSettled(s.lifetime, ownership.Token{Partition: t.partition, Epoch: t.epoch}, key)
		})
	}
	_ = resends.Wait() // After a failure, the next read tries again.
}

// progressRequest asks a follower for its followerState.
type progressRequest struct{ Partition, PartitionCount int }

// askFollowers returns the states of the questioned followers that have responded.
func (s resolver) askFollowers(known *topology.Topology, t *term, r *round) map[string]followerState {
	ctx, cancel := context.WithTimeout(s.lifetime, answerTimeout)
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
func (s resolver) askByComparison(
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
		return followerState{IsKnown: true, Complete: at}, nil
	}
	return followerState{}, nil
}

// serveProgress responds to one progressRequest.
func (s resolver) serveProgress(ctx context.Context, conn net.Conn) error {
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
		state = followerState{IsKnown: p.progress.isKnown, Complete: p.progress.complete}
		return !p.isAssumed
	})
	if err != nil {
		return err
	}
	return respond(conn, state)
}
