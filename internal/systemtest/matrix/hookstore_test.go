package matrix

import (
	"context"
	"errors"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// promotionDuration gives a request the chance to overtake the promotion of the store.
	promotionDuration = 10 * time.Millisecond
	// replicaLimit is how long a primary waits for a replica to store a write.
	replicaLimit = time.Second
)

// hookStore is a key-value store whose program follows the rules of docs/own-protocol.md. The primary stores a write,
// and calls Replicate. A replica rejects former primaries by their epochs. A learner replaces its data with that of the
// primary, and a node without a role deletes the partition. It does not repair failed writes; the kv of package
// clustertest tests that rule.
type hookStore struct {
	*recordStore
	// copyDuration is the least time that the copy of a partition takes.
	copyDuration time.Duration
	copies       *copies
	delay        atomic.Pointer[hookDelay]
	// lastSequence counts the writes of this process. A restarted primary has a new epoch, so it may start at 0.
	lastSequence atomic.Uint64

	// mu guards the next two fields.

	// highestEpochs has the highest epoch that this node has stored for each partition.
	highestEpochs map[int]uint64
	// promotions has the epoch in which the hook has last promoted the store, for each partition.
	promotions map[int]uint64
}

func (r record) isNewerThan(other record) bool {
	return r.Epoch > other.Epoch || (r.Epoch == other.Epoch && r.Sequence > other.Sequence)
}

func declareVolatileStore(p process) app { return newHookStore(p, "", fastCopy) }

func declareDurableStore(p process) app {
	s := newHookStore(p, filepath.Join(p.dataDir, recordsDir), fastCopy)
	for _, r := range s.records {
		s.highestEpochs[r.Partition] = max(s.highestEpochs[r.Partition], r.Epoch)
	}
	p.node.OnPosition(s.position)
	return s
}

func newHookStore(p process, dir string, copyDuration time.Duration) *hookStore {
	s := &hookStore{
		recordStore: newRecordStore(p, dir), copyDuration: copyDuration, copies: p.copies,
		highestEpochs: make(map[int]uint64), promotions: make(map[int]uint64),
	}
	p.node.OnTransition(s.transition)
	if p.release != smallerRelease {
		p.node.OnSplit(s.moveKeys)
	}
	s.listen(s.handleWithHooks)
	return s
}

func (s *hookStore) handleWithHooks(ctx context.Context, r request) (result response, err error) {
	switch r.Op {
	case "write":
		hasBegun := false
		err = s.node.Write(ctx, r.Key, func(ctx context.Context, token clusterkit.FencingToken) error {
			s.expectPromotion(token.Partition, token.Epoch)
			hasBegun = true
			return checked(s.t, s.write(ctx, token, r.Key, r.Record.Value))
		})
		if hasBegun && deniesEffect(err) {
			s.t.Errorf("the write of %s has begun, although its error denies an effect: %v", r.Key, err)
		}
	case "read":
		err = s.node.Read(ctx, r.Key, func(p *clusterkit.Partition) error {
			s.expectPromotion(p.Index, p.Epoch)
			result.Value, _ = s.get(r.Key)
			return s.ping()
		})
	case "replicate":
		// After a split, the wait lets OnSplit run before the first write of a new partition.
		if err = s.node.WaitVersion(ctx, r.Version); err == nil {
			err = s.putFenced(r.Key, r.Record)
		}
	case "copy":
		result.Records, err = s.serveCopy(ctx, r)
	}
	return result, checked(s.t, err)
}

// write runs on the primary. It stores the value first. A learner that Replicate omits begins its copy later, so that
// copy has the value.
func (s *hookStore) write(ctx context.Context, token clusterkit.FencingToken, key, value string) error {
	written := record{Value: value, Partition: token.Partition, Epoch: token.Epoch, Sequence: s.lastSequence.Add(1)}
	if err := s.putFenced(key, written); err != nil {
		return err
	}
	message := request{Op: "replicate", Key: key, Record: written, Version: s.node.Snapshot().Version}
	return s.node.Replicate(ctx, token, func(ctx context.Context, to clusterkit.Node) error {
		ctx, cancel := context.WithTimeout(ctx, replicaLimit)
		defer cancel()
		_, err := s.send(ctx, to.ID, message)
		return err
	})
}

// serveCopy returns the records of a partition to the learner that was added in the topology version r.Version.
// Once the primary has that version, it sends all later writes to the learner.
func (s *hookStore) serveCopy(ctx context.Context, r request) (map[string]record, error) {
	if err := s.node.WaitVersion(ctx, r.Version); err != nil {
		return nil, err
	}
	if !s.node.IsPrimary(s.node.Snapshot().Partitions[r.Partition]) {
		return nil, clusterkit.ErrNotPrimary
	}
	return s.partition(r.Partition), s.ping()
}

// transition is the OnTransition hook.
func (s *hookStore) transition(ctx context.Context, t clusterkit.Transition) error {
	if err := s.ping(); err != nil {
		return err
	}
	if err := s.awaitDelay(ctx, t.After); err != nil {
		return err
	}
	switch t.After {
	case clusterkit.RoleLearner:
		return s.copyPartition(ctx, t)
	case clusterkit.RolePrimary:
		return s.promote(ctx, t)
	case clusterkit.RoleNone:
		s.removePartition(t.Partition)
	}
	return nil
}

func (s *hookStore) promote(ctx context.Context, t clusterkit.Transition) error {
	if !wakeup.Sleep(ctx, promotionDuration) {
		return ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.promotions[t.Partition] = t.Epoch
	return nil
}

func (s *hookStore) expectPromotion(partition int, epoch uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last := s.promotions[partition]; last < epoch {
		s.t.Errorf("a request of epoch %d runs in partition %d on %s, whose store was last promoted in epoch %d",
			epoch, partition, s.node.GetMyNodeID(), last)
	}
}

// copyPartition replaces the local records of a partition with those of the primary.
func (s *hookStore) copyPartition(ctx context.Context, t clusterkit.Transition) error {
	if t.Primary == nil {
		return errors.New("the partition has no primary to copy from")
	}
	attempt, cancel := context.WithTimeout(ctx, attemptLimit)
	defer cancel()
	copied, err := s.send(attempt, t.Primary.ID, request{Op: "copy", Partition: t.Partition, Version: t.Version})
	if err != nil {
		return err
	}
	s.copies.delay(ctx, settleLimit)
	if !wakeup.Sleep(ctx, s.copyDuration) {
		return ctx.Err()
	}
	for key, r := range s.partition(t.Partition) {
		// A record of the current epoch has come from this primary, perhaps after the copy.
		if _, kept := copied.Records[key]; !kept && r.Epoch < t.Epoch {
			s.remove(key)
		}
	}
	for key, r := range copied.Records {
		s.put(key, r)
	}
	return s.ping()
}

// position is the OnPosition hook.
func (s *hookStore) position(partition int) (epoch, sequence uint64) {
	var last record
	for _, r := range s.partition(partition) {
		if r.isNewerThan(last) {
			last = r
		}
	}
	return last.Epoch, last.Sequence
}

// putFenced stores a new write, unless it comes from a former primary.
func (s *hookStore) putFenced(key string, r record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.admit(r.Value); err != nil {
		return err
	}
	if r.Epoch < s.highestEpochs[r.Partition] {
		return clusterkit.ErrNotPrimary
	}
	s.putLocked(key, r)
	return nil
}

// put stores a record, unless the store has the same or a newer one.
func (s *hookStore) put(key string, r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.putLocked(key, r)
}

func (s *hookStore) putLocked(key string, r record) {
	s.highestEpochs[r.Partition] = max(s.highestEpochs[r.Partition], r.Epoch)
	if old, found := s.records[key]; !found || r.isNewerThan(old) {
		s.setLocked(key, r)
	}
}
