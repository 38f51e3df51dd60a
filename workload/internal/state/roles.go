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

var (
	errSuperseded = errors.New("another state has arrived during the promotion")
	errNoCopy     = errors.New("no copy is left, so the partition starts empty")
	errUnsaved    = errors.New("its last primary could not save its latest changes: check its Save")
	errNoHolder   = errors.New("the partition has moved to nodes whose build lacks the state")
)

// Transition has the fields of clusterkit.Transition that a state needs.
type Transition struct {
	Partition      int
	Epoch, Session uint64
	After          topology.Role
	Reason         string
	HasPrimary     bool
}

// Transition is the hook for OnTransition.
func (s *Store[T]) Transition(ctx context.Context, t Transition) error {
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
		if !sh.hasData.Load() && t.HasPrimary {
			return s.copy(ctx, sh)
		}
	case topology.RoleNone:
		if sh.drop(len(s.holders(s.config.Ownership.Topology(), sh.index, anyReplica)) > 0) {
			s.noteLoss(sh.index, errNoHolder)
		}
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
func (s *Store[T]) open(ctx context.Context, sh *shard[T], epoch uint64, partitions int) (err error) {
	t := s.config.Ownership.Topology()
	var withheld map[string]error
	if own, _ := sh.describe(); !own.precedes(epoch) {
		if withheld, err = s.fetchNewest(ctx, t, sh); err != nil {
			return err
		}
	}
	c, err := s.snapshot(ctx, sh) // If this node was the primary some epochs ago, it may still have a value.
	if err != nil {
		return err
	}
	c = cmp.Or(c, new(checkpoint))
	value, err := s.load(c, sh.index, partitions)
	if s.noteReadable(sh.index, err); err != nil {
		return err
	}
	loss := c.missedChanges(t, epoch, withheld)
	if loss == nil && sh.newestUnsaved().isNewer(c.version) {
		loss = errUnsaved
	}
	if c.version == lost || (c.version == version{} && s.mayHaveHadState(sh.index)) {
		loss = errNoCopy
		if s.options.OnLoss != nil {
			if err := guard.Run(func() { s.options.OnLoss(sh.index, value) }); err != nil {
				return fmt.Errorf("state %q: OnLoss: %w", s.name, err)
			}
		}
	}
	opened := summary{
		version: version{epoch: epoch}, partitions: partitions, primary: xxhash.Sum64String(s.config.NodeID),
		process: s.config.Node.Incarnation(),
	}
	if ctx.Err() != nil || !sh.open(value, opened, c) {
		return errSuperseded
	}
	if loss != nil {
		s.noteLoss(sh.index, loss)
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
// and does not respond. Otherwise it returns the argument of summary.missedChanges.
func (s *Store[T]) fetchNewest(
	ctx context.Context, t *topology.Topology, sh *shard[T],
) (withheld map[string]error, _ error) {
	type answer struct {
		node string
		summary
		err error
	}
	holders := s.holders(t, sh.index, anyReplica)
	answers := make([]answer, len(holders))
	askCtx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	var asking sync.WaitGroup
	for i, n := range holders {
		asking.Go(func() {
			c, err := s.ask(askCtx, n.ID, kindDescribe, sh.index, nil)
			if answers[i] = (answer{node: n.ID, err: err}); err == nil {
				answers[i].summary = c.summary
				sh.noteUnsaved(c.unsaved)
			}
		})
	}
	asking.Wait()
	withheld = map[string]error{s.config.NodeID: nil}
	var silence error
	slices.SortFunc(answers, func(a, b answer) int { return b.version.compare(a.version) })
	for _, a := range answers {
		withheld[a.node], silence = a.err, cmp.Or(silence, a.err)
		if own, _ := sh.describe(); !a.version.isNewer(own.version) {
			continue
		}
		if err := s.fetch(ctx, sh, a.node); errors.Is(err, errCannotSave) {
			withheld[a.node] = err // It never may, and the partition must serve again.
		} else if err != nil {
			return nil, err
		}
	}
	if own, _ := sh.describe(); !own.version.isReal() {
		return withheld, silence
	}
	return withheld, nil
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
func (s *Store[T]) holders(
	t *topology.Topology, index int, match func(*topology.Replica) bool,
) (nodes []*topology.Node) {
	for _, r := range t.Partitions[index].Replicas {
		if n := t.Node(r.Node); n.ID != s.config.NodeID && t.Active(n.ID) && n.Declares(s.workload) && match(&r) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func anyReplica(*topology.Replica) bool { return true }

// copy fetches the state for a new replica. It fails unless this build can use the state, so that
// a rollout of one that cannot halts while the other nodes still have it.
func (s *Store[T]) copy(ctx context.Context, sh *shard[T]) error {
	t := s.config.Ownership.Topology()
	if primary := t.Node(t.Partitions[sh.index].Primary); primary.Declares(s.workload) {
		if err := s.fetchFromPrimary(ctx, sh, primary.ID); err != nil {
			return err
		}
	} else {
		if _, err := s.fetchNewest(ctx, t, sh); err != nil {
			return err
		}
		none := blank
		if s.ranBefore {
			none = lost
		}
		s.accept(sh, &checkpoint{summary: summary{version: none}})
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

// handOver sends the state of a closed shard to the successor. If there is none yet, or that lacks the state or cannot
// be reached, it tries the other followers, which a new primary asks.
func (s *Store[T]) handOver(ctx context.Context, sh *shard[T], t Transition) error {
	latest := s.config.Ownership.Topology()
	move := latest.Partitions[sh.index].Move
	isSuccessor := func(r *topology.Replica) bool {
		return move.HasRevoked() && move.Session == t.Session && r.Node == move.To
	}
	successors := s.holders(latest, sh.index, isSuccessor)
	others := s.holders(latest, sh.index, func(r *topology.Replica) bool { return r.TakesWrites() && !isSuccessor(r) })
	if len(successors)+len(others) == 0 {
		return nil
	}
	c, err := s.snapshot(ctx, sh)
	if c != nil {
		if err = s.sendToAny(ctx, successors, sh.index, c); err != nil && s.sendToAny(ctx, others, sh.index, c) == nil {
			return nil
		}
	}
	if len(successors) == 0 {
		return nil // This node keeps the state, and a later primary asks for it.
	}
	return err
}

// sendToAny sends a checkpoint to several nodes concurrently. It returns nil if at least one has it afterwards.
func (s *Store[T]) sendToAny(ctx context.Context, nodes []*topology.Node, index int, c *checkpoint) error {
	errs := make([]error, len(nodes))
	var sending sync.WaitGroup
	for i, n := range nodes {
		sending.Go(func() { _, errs[i] = s.ask(ctx, n.ID, kindStore, index, c) })
	}
	sending.Wait()
	if slices.Contains(errs, nil) {
		return nil
	}
	return cmp.Or(errors.Join(errs...), errNoCopy)
}
