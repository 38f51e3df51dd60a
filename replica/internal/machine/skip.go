package machine

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate"
)

// Skips
//
// Suppose that command 900 panics on every replica, and that an operator skips it:
//
//  1. The primary bans 900 for its own applier. Whatever the retries of the others do, one state then lacks it.
//  2. It collects a testimony from each running replica, and checkSkip decides.
//  3. It commits a LogSkip, say with the revision 950, which deletes 900 and leaves a format.Removal.
//  4. Each replica writes 950 into its manifest before it passes 900.
//
// A state that has passed 900 without that note has applied it. It no longer fits the log; see compareSkips.

// skipper serves the requests of a skip for one replica, alongside its applier.
type skipper struct {
	replica *replica
	// ban is nil until an operator skips a command. The primary holds skipping during each skip.
	ban      atomic.Pointer[ban]
	skipping sync.Mutex

	// replica.mu guards the rest.
	primaries pastPrimaries
	// witnessFrom is 0 until the log is current. No earlier process of the node has acknowledged a command from there.
	witnessFrom uint64
}

// ban keeps the applier from applying a command. It is immutable.
type ban struct {
	index uint64
	// epoch is the only one in which the skip can be appended. It is 0 once the log has the skip.
	epoch uint64
}

// checkBan returns an error if the applier must not apply or commit a command.
func (s *skipper) checkBan(index uint64) error {
	if b := s.ban.Load(); b != nil && b.index == index {
		return errors.New("an operator is skipping the command: repeat the skip if this lasts")
	}
	return nil
}

// noteSkipped bans a command that the log has just lost, because the applier may have read it before.
func (s *skipper) noteSkipped(index uint64) {
	r := s.replica
	s.ban.Store(&ban{index: index})
	r.update(func() {
		if r.fault != nil && r.fault.index == index {
			r.fault = nil // Calls wait for the applier's next attempt, and do not fail with its last one.
		}
	})
}

// skip removes the command at which the primary has stopped from the log of t.
func (s *skipper) skip(ctx context.Context, t *topology.Topology, index uint64, acceptLoss bool) error {
	r := s.replica
	s.skipping.Lock()
	defer s.skipping.Unlock()
	p := t.Partitions[r.partition]
	var commands []format.Command
	var isGone bool
	r.mu.Lock()
	observedEpoch := s.primaries.epoch
	r.mu.Unlock()
	view, err := r.log.read(func(log format.CommandLog, iterator kv.Iterator) (err error) {
		if isGone, err = log.WasDiscarded(iterator, index, index); err == nil && log.Has(iterator, index) {
			commands, _, err = log.ReadCommands(iterator, index-1, 1)
		}
		return err
	})
	switch {
	case err != nil || !view.IsOpenPrimary || view.epoch != p.Epoch || observedEpoch != p.Epoch:
		return fmt.Errorf("%w: the log of the %v is not ready: try again", topology.ErrUnavailable, r)
	case isGone:
		return nil
	case len(commands) == 0 || r.status().FailedCommand != index:
		return conflict(`the %v has not stopped at command %d: "clusterkit status" names the command`, r, index)
	case !s.understands(&commands[0]):
		return conflict("command %d needs another build, and cannot be skipped: deploy that build", index)
	}

	pending, previous := &ban{index: index, epoch: p.Epoch}, s.ban.Load()
	testimonies, err := s.collectTestimonies(ctx, t, pending)
	if err == nil {
		r.mu.Lock()
		err = s.primaries.checkSkip(testimonies, index, acceptLoss)
		r.mu.Unlock()
	}
	if err == nil && commands[0].Partitions < len(t.Partitions) && len(testimonies) < len(p.Replicas) {
		// An absent replica may have passed the command on to a child, whose log would not show the skip.
		err = conflict("command %d precedes a split, and a replica is down: start or remove its node", index)
	}
	if err == nil {
		err = s.commit(ctx, t, index)
	}
	if err != nil && !errors.Is(err, topology.ErrUnknown) {
		s.ban.CompareAndSwap(pending, previous)
	}
	return err
}

// commit also waits until the running followers know of the commit. One that restarted before would replay the
// command, and might hang again.
func (s *skipper) commit(ctx context.Context, t *topology.Topology, index uint64) error {
	r := s.replica
	shard := router.Shard{Partition: r.partition, Count: len(t.Partitions)}
	change := protocol.LogChange{Kind: protocol.LogSkip, Index: index}
	revision, err := r.manager.changeLog(ctx, r.machine.record, shard, t.Partitions[r.partition].Epoch, change)
	if err != nil {
		return err
	}
	r.manager.logger.Warn("an operator has skipped a command", r.logAttrs("command", index)...)
	request := newRequest(requestLogged, r.machine.record, r.partition, revision)
	for _, node := range sources(t, r.partition, r.manager.host.ID()) {
		_ = r.manager.ask(ctx, node, request, new(bool)) // The skip holds in any case.
	}
	return nil
}

// understands reports whether an element of the log is a command that this build is meant to apply.
func (s *skipper) understands(command *format.Command) bool {
	return command.IsProposed() && command.Version <= s.replica.machine.Version &&
		guard.Call(func() error { return s.replica.machine.Check(command.Value) }) == nil
}

// testimony is what one replica knows about a command. The zero value belongs to a node without a replica.
type testimony struct {
	// HasApplied means that its state has the command. MayApply means that it is still on its way there.
	HasApplied, MayApply bool
	// NeverAcknowledged means that the process is older than the command, and that no instance has had it.
	NeverAcknowledged bool
}

// pastPrimaries remembers who may have been the primary of a partition. The zero value is empty.
type pastPrimaries struct {
	epoch uint64
	// until has, by node, a revision after which it has acknowledged no command.
	until map[string]uint64
}

func (h *pastPrimaries) observe(p *topology.Partition, log tablestate.LogStatus) {
	if h.until == nil {
		h.epoch, h.until = p.Epoch, make(map[string]uint64)
	}
	for _, r := range p.Replicas {
		if r.Node == p.Primary || p.Epoch > h.epoch+1 { // Any replica may have led an epoch that passed unseen.
			h.until[r.Node] = math.MaxUint64
		}
	}
	h.epoch = p.Epoch
	for node, until := range h.until {
		if node != p.Primary && log.IsCurrent {
			h.until[node] = min(until, log.Revision)
		}
	}
}

// observeLocked follows the partition in each round of the monitor.
func (s *skipper) observeLocked(p *topology.Partition, log tablestate.LogStatus) {
	s.witnessLocked(log)
	s.primaries.observe(p, log)
	if b := s.ban.Load(); b != nil && b.epoch != 0 && b.epoch < p.Epoch && log.IsCurrent {
		s.ban.CompareAndSwap(b, nil) // The skip has not survived its epoch.
	}
}

func (s *skipper) witnessLocked(log tablestate.LogStatus) {
	if log.IsCurrent && s.witnessFrom == 0 {
		s.witnessFrom = log.Revision + 1
	}
}

// testify waits for the end of a running attempt at a command, unless that hangs. Only then does it impose the
// primary's ban, because a machine without Batch cannot undo an attempt. pending is nil on the other nodes.
func (s *skipper) testify(ctx context.Context, index uint64, pending *ban) (result testimony) {
	r := s.replica
	poll(ctx, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		f := r.faultLocked()
		isTrying := r.step.index >= index && !r.step.hangs()
		result = testimony{
			HasApplied:        max(r.applied, r.state.Index) >= index || (f != nil && f.index > index),
			MayApply:          isTrying || (f == nil && (r.phase == PhaseOpening || r.phase == PhaseApplying)),
			NeverAcknowledged: s.witnessFrom != 0 && s.witnessFrom <= index && r.everApplied < index,
		}
		if pending != nil && !isTrying {
			s.ban.Store(pending)
		}
		return !isTrying || result.HasApplied
	})
	return result
}

// collectTestimonies asks all running replicas about a command, and returns their answers by node.
func (s *skipper) collectTestimonies(
	ctx context.Context, t *topology.Topology, pending *ban,
) (map[string]testimony, error) {
	r := s.replica
	self := r.manager.host.ID()
	testimonies := map[string]testimony{self: s.testify(ctx, pending.index, pending)}
	request := newRequest(requestTestimony, r.machine.record, r.partition, pending.index)
	for _, node := range sources(t, r.partition, self) {
		var answer testimony
		if err := r.manager.ask(ctx, node, request, &answer); err != nil {
			return nil, fsm.OutcomeUnavailable.Errorf(
				"node %s does not say whether it has applied the command (%w): try again", node, err)
		}
		testimonies[node] = answer
	}
	return testimonies, nil
}

// checkSkip returns an error unless the testimonies of a partition's running replicas allow the skip of a command.
//
// Only a primary that has applied a command acknowledges it. A skip therefore needs no consent if all primaries since
// the append deny that. One of them is this node, so its own denial also shows that it has seen all the others.
func (h *pastPrimaries) checkSkip(testimonies map[string]testimony, index uint64, acceptLoss bool) error {
	for _, node := range slices.Sorted(maps.Keys(testimonies)) {
		switch {
		case testimonies[node].HasApplied:
			return conflict("node %s has applied command %d: wait until the others copy its state, or fix the build",
				node, index)
		case testimonies[node].MayApply:
			return conflict("node %s may still apply command %d: try again when it has stopped", node, index)
		}
	}
	for node, until := range h.until {
		if until >= index && !testimonies[node].NeverAcknowledged && !acceptLoss {
			return conflict("command %d may have been acknowledged, and a skip would undo it: "+
				"deploy a build that can apply it, or give it up with --accept-loss", index)
		}
	}
	return nil
}

// skipFit is how a state relates to the skips of a log.
type skipFit struct {
	// latest is the statedir.State.Skip with which the state may continue.
	latest uint64
	// violated is a skipped command that the state has applied, or 0.
	violated uint64
	// isMissing means that the state follows a skip which the log has not received, or has lost.
	isMissing bool
}

// compareSkips compares the state whose last command is applied with the removals of a log.
func compareSkips(removals []format.Removal, state statedir.State, applied uint64) skipFit {
	result := skipFit{latest: state.Skip, isMissing: state.Skip != 0}
	seen := make(map[uint64]bool) // An operator may repeat a skip that is still in flight.
	for _, removal := range removals {
		switch {
		case removal.Revision < state.Skip:
		case removal.Revision == state.Skip || removal.Kind == protocol.LogRestart:
			result = skipFit{latest: state.Skip}
		case seen[removal.Index] || removal.Index <= state.Origin:
		case removal.Index <= max(applied, state.Index):
			result.violated = removal.Index
		default:
			result.latest = removal.Revision
		}
		seen[removal.Index] = removal.Kind == protocol.LogSkip
	}
	return result
}

// noteSkips records that the open instance lacks all commands that were skipped up to a revision.
func (a *applier) noteSkips(revision uint64) error {
	if revision == a.dir.Manifest().Skip {
		return nil
	}
	// A snapshot that is still being saved has no such note, and could include later commands.
	if err := a.checkpoints.awaitSnapshots(); err != nil {
		return err
	}
	return a.amendHeader(func(header *statedir.Header) { header.Skip = revision })
}
