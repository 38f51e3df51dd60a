package state

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// describeTimeout is how long a new primary that has a copy waits for a replica that may have a newer one.
	describeTimeout = time.Second
	// promotionWait is how long a learner waits for a primary that has nothing yet.
	promotionWait = 5 * time.Second
	// startCountShift is the position of the number of starts in an incarnation.
	startCountShift = 32
)

var errSuperseded = errors.New("another state has arrived during the promotion")

// Transition is the hook for OnTransition.
func (s *Store[T]) Transition(ctx context.Context, t hooks.Transition) error {
	sh := s.shard(t.Partition)
	if sh.endCheckpoints != nil {
		sh.endCheckpoints()
	}
	if t.After == topology.RoleRevoked && t.Session != 0 && t.Reason == string(topology.ReasonSplit) {
		return sh.pause(ctx) // Requests outlast a split.
	}
	if t.After != topology.RolePrimary {
		// Without a session, the node has only lost its lease or is stopping, and its epoch may resume.
		sh.close(t.Epoch, t.After == topology.RoleRevoked && t.Session != 0)
		sh.openEpoch = 0
		sh.unpause()
	}
	switch t.After {
	case topology.RolePrimary:
		return s.promote(ctx, sh, t.Epoch)
	case topology.RoleRevoked:
		return s.handOver(ctx, sh, t)
	case topology.RoleLearner:
		return s.copy(ctx, sh)
	case topology.RoleReplica:
		if !sh.hasData.Load() && t.Primary != nil {
			return s.copy(ctx, sh)
		}
	case topology.RoleNone:
		sh.drop()
	case topology.RoleLeaving, topology.RoleOut: // The shard may become the last copy.
	}
	return nil
}

// promote opens the newest state of a partition, and starts its checkpoints.
func (s *Store[T]) promote(ctx context.Context, sh *shard[T], epoch uint64) error {
	partitions := len(s.config.Ownership.Topology().Partitions)
	defer sh.unpause()
	// After an aborted split, an Update may still hold the lock, and wait for this promotion.
	if sh.openEpoch != epoch && !sh.resume(epoch, partitions) {
		if err := s.open(ctx, sh, epoch, partitions); err != nil {
			return err
		}
	}
	sh.openEpoch = epoch
	checkpointCtx, cancel := context.WithCancel(s.config.Lifetime) //#nosec G118 -- the next transition calls cancel
	sh.endCheckpoints = cancel
	s.config.Go(func() { s.sendCheckpoints(checkpointCtx, sh) })
	return nil
}

// open loads the newest checkpoint that a replica has, or creates a value if there is none.
func (s *Store[T]) open(ctx context.Context, sh *shard[T], epoch uint64, partitions int) error {
	var lostChanges error
	if own, _ := sh.describe(); !own.precedes(epoch) {
		if err := s.fetchNewest(ctx, sh); errors.Is(err, errCannotSave) {
			lostChanges = err // It never may, and the partition must serve again.
		} else if err != nil {
			return err
		}
	}
	c, err := s.snapshot(ctx, sh) // If this node was the primary some epochs ago, it may still have a value.
	if err != nil {
		return err
	}
	value, err := s.load(c, sh.index, partitions)
	if s.noteReadable(sh.index, err); err != nil {
		return err
	}
	var loaded version
	if c != nil {
		loaded = c.version
		sh.expectedBytes.Store(c.bytes())
		lostChanges = cmp.Or(lostChanges, s.checkHandover(c))
	}
	isLost := c == nil && s.mayHaveHadState(sh.index)
	if isLost && s.options.OnLoss != nil {
		if err := guard.Run(func() { s.options.OnLoss(sh.index, value) }); err != nil {
			return fmt.Errorf("state %q: OnLoss: %w", s.name, err)
		}
	}
	sh.mu.Lock()
	isCurrent := sh.version == loaded && loaded.epoch <= epoch && ctx.Err() == nil
	if isCurrent {
		next := version{epoch: epoch}
		if loaded.epoch == epoch {
			next.changes = loaded.changes + 1
		}
		sh.setValue(value, summary{version: next, partitions: partitions, primary: xxhash.Sum64String(s.config.NodeID)}, true)
	}
	sh.mu.Unlock()
	switch id := topology.PartitionID(sh.index); {
	case !isCurrent:
		return errSuperseded
	case isLost:
		s.losses.Add(1)
		s.config.Logger.Error("no copy of a state is left, so it starts empty", "state", s.name, "partition", id)
	case lostChanges != nil:
		s.losses.Add(1)
		s.config.Logger.Error("a state continues from its last checkpoint, and may have lost later changes",
			"state", s.name, "partition", id, "error", lostChanges)
	}
	return nil
}

// checkHandover returns an error if the primary of a checkpoint has stopped gracefully without sending its last one.
// The cluster reports a crash, but takes such a stop for harmless.
func (s *Store[T]) checkHandover(c *checkpoint) error {
	for _, n := range s.config.Ownership.Topology().Nodes {
		hasStopped := n.State == topology.NodeDown && n.Reason == topology.DownStopped
		if hasStopped && !c.isClosed && xxhash.Sum64String(n.ID) == c.primary {
			return fmt.Errorf("%s has stopped before it could hand the state over: check its Save, or give it more time", n.ID)
		}
	}
	return nil
}

// mayHaveHadState tells a partition without any copy from one that is new. Every node that has copied a partition has
// at least a blank checkpoint, until it restarts. A new node becomes the primary without a copy only in a new cluster,
// or after a loss that the cluster has recorded. Any other node has been restarted to add the state.
func (s *Store[T]) mayHaveHadState(index int) bool {
	isNewNode := s.config.Node.Incarnation()>>startCountShift == 1
	return s.ranBefore || (isNewNode && s.config.Ownership.Topology().Partitions[index].Losses > 0)
}

// fetchNewest gives a shard the newest state that the running replicas have. It fails if one may have the only copy,
// and does not respond.
func (s *Store[T]) fetchNewest(ctx context.Context, sh *shard[T]) error {
	type answer struct {
		node string
		summary
		err error
	}
	holders := s.holders(sh.index, func(*topology.Replica) bool { return true })
	answers := make([]answer, len(holders))
	askCtx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	var asking sync.WaitGroup
	for i, n := range holders {
		asking.Go(func() {
			c, err := s.ask(askCtx, n.ID, kindDescribe, sh.index, nil)
			if answers[i] = (answer{node: n.ID, err: err}); err == nil {
				answers[i].summary = c.summary
			}
		})
	}
	asking.Wait()
	var silence, cannotSave error
	slices.SortFunc(answers, func(a, b answer) int { return b.version.compare(a.version) })
	for _, a := range answers {
		silence = cmp.Or(silence, a.err)
		if own, _ := sh.describe(); !a.version.isNewer(own.version) {
			continue
		}
		if err := s.fetch(ctx, sh, a.node); errors.Is(err, errCannotSave) {
			cannotSave = err
		} else if err != nil {
			return err
		}
	}
	if own, _ := sh.describe(); silence != nil && !own.version.isNewer(blank) {
		return silence
	}
	return cannotSave
}

// fetch gives a shard the state of another node, if that has a newer one.
func (s *Store[T]) fetch(ctx context.Context, sh *shard[T], nodeID string) error {
	c, err := s.ask(ctx, nodeID, kindFetch, sh.index, nil)
	if err == nil {
		s.accept(sh, c)
	}
	return err
}

// holders returns the other active nodes that declare the state, and whose replicas of a partition match.
func (s *Store[T]) holders(index int, match func(*topology.Replica) bool) (nodes []*topology.Node) {
	t := s.config.Ownership.Topology()
	for _, r := range t.Partitions[index].Replicas {
		if n := t.Node(r.Node); n.ID != s.config.NodeID && t.Active(n.ID) && n.Declares(s.workload) && match(&r) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// copy fetches the state for a new replica. It fails unless this build can use the state, so that
// a rollout of one that cannot halts while the other nodes still have it.
func (s *Store[T]) copy(ctx context.Context, sh *shard[T]) error {
	t := s.config.Ownership.Topology()
	if primary := t.Node(t.Partitions[sh.index].Primary); primary.Declares(s.workload) {
		if err := s.fetchFromPrimary(ctx, sh, primary.ID); err != nil {
			return err
		}
	} else {
		if err := s.fetchNewest(ctx, sh); err != nil {
			return err
		}
		s.accept(sh, &checkpoint{summary: summary{version: blank, partitions: len(t.Partitions)}})
	}
	_, c := sh.describe()
	if c == nil {
		return nil // The node still has the value from its time as the primary.
	}
	err := s.verify(ctx, c, sh.index, len(t.Partitions))
	if ctx.Err() == nil {
		s.noteReadable(sh.index, err)
	}
	return err
}

// fetchFromPrimary waits briefly for a primary whose promotion has only begun.
func (s *Store[T]) fetchFromPrimary(ctx context.Context, sh *shard[T], primary string) error {
	began := time.Now()
	for attempt := 1; time.Since(began) < promotionWait; attempt++ {
		c, err := s.ask(ctx, primary, kindFetch, sh.index, nil)
		if err != nil {
			return err
		}
		if c.version != (version{}) {
			s.accept(sh, c)
			return nil
		}
		if !wakeup.Sleep(ctx, wakeup.Backoff(attempt, time.Millisecond, 100*time.Millisecond)) {
			return ctx.Err()
		}
	}
	return fmt.Errorf("state %q: the primary %s has not opened it yet", s.name, primary)
}

// handOver sends the state of a closed shard to the successor. If there is none yet, or that lacks the state, it tries
// all followers.
func (s *Store[T]) handOver(ctx context.Context, sh *shard[T], t hooks.Transition) error {
	move := s.config.Ownership.Topology().Partitions[sh.index].Move
	isPlanned := move.HasRevoked() && move.Session == t.Session
	targets := s.holders(sh.index, func(r *topology.Replica) bool { return isPlanned && r.Node == move.To })
	hasSuccessor := len(targets) > 0
	if !hasSuccessor {
		targets = s.holders(sh.index, (*topology.Replica).TakesWrites)
	}
	if len(targets) == 0 {
		return nil
	}
	c, err := s.snapshot(ctx, sh)
	if c != nil {
		errs := make([]error, len(targets))
		var sending sync.WaitGroup
		for i, n := range targets {
			sending.Go(func() { _, errs[i] = s.ask(ctx, n.ID, kindStore, sh.index, c) })
		}
		sending.Wait()
		err = errors.Join(errs...)
	}
	if !hasSuccessor {
		return nil // This node keeps the state, and a later primary asks for it.
	}
	return err
}
