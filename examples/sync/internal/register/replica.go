package register

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/sync/internal/store"
)

const (
	// configWaitTimeout limits how long a request waits for this replica to adopt its Config.
	configWaitTimeout = time.Second
	// maxRequests limits the requests that a replica handles concurrently.
	maxRequests = 4096
	// digestKeys is the number of keys in one OpDigest response.
	digestKeys = 1024
	// fetchBytes is the size at which an OpFetch response is cut off. The receiver then requests
	// the remaining keys.
	fetchBytes = 1 << 20
)

// Storage holds a Replica's records. Implementations must be safe for concurrent use.
type Storage interface {
	// Get returns the record of a key, which may be a tombstone, and whether there is one.
	Get(partition int, key string) (store.Record, bool, error)
	// Apply makes a record visible if it is newer than the stored one. The Waiter returns when
	// everything that was visible at that point is durable.
	Apply(store.Record) (Waiter, error)
	// Page returns up to limit records in key order, without their values. It returns only keys
	// that are greater than the key given as after.
	Page(partition int, after string, limit int) ([]store.Record, error)
	// Sync returns when every visible record is durable.
	Sync() error
	// SetPartitionMeta durably stores one number per partition. The Replica stores Config numbers.
	SetPartitionMeta(minNumbers map[int]uint64) error
	// PartitionMeta returns the number that SetPartitionMeta stored for a partition, or zero.
	PartitionMeta(partition int) (uint64, error)
	// Drop deletes all records of a partition.
	Drop(partition int) error
}

// Waiter waits for a write to become durable. Wait must be called exactly once.
type Waiter interface{ Wait() error }

// Replica is the server side of the ABD protocol, for all partitions of one member. It is safe for
// concurrent use.
type Replica struct {
	self     Member
	storage  Storage
	disabled disabledReplicaRules

	applyMu sync.Mutex // held while a write is registered and applied
	pending pendingWrites
	slots   chan struct{} // semaphore with one element per request in flight
	ctx     context.Context
	cancel  context.CancelFunc

	mu         sync.Mutex
	partitions map[int]*partitionState
	change     chan struct{} // closed and replaced when a partition adopts a Config or completes a state transfer
}

// disabledReplicaRules turns protocol rules off, for the tests that show that each rule is needed.
type disabledReplicaRules struct {
	noFencing, oneSource bool
}

// partitionState is a replica's view of one partition.
type partitionState struct {
	// mu is read-locked while a request is admitted and applied, and write-locked while a Config
	// is adopted. No write under an older Config becomes visible after an adoption.
	mu sync.RWMutex
	// minNumber is the highest Config number that this member has adopted, including before a
	// restart. The member serves no requests under a lower number.
	minNumber uint64
	config    Config
	synced    uint64 // number of the Config in which the last state transfer completed
	empty     bool   // true if the partition is known to have no stored records
}

// NewReplica returns the Replica of member self. The caller must Close it.
func NewReplica(self Member, storage Storage) *Replica {
	r := &Replica{
		self:       self,
		storage:    storage,
		pending:    pendingWrites{latest: make(map[recordKey]*pendingWrite)},
		slots:      make(chan struct{}, maxRequests),
		partitions: make(map[int]*partitionState),
		change:     make(chan struct{}),
	}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// Close wakes the requests that are waiting for a Config. It does not wait for them: the caller
// must wait for its calls to Handle before it closes the storage.
func (r *Replica) Close() { r.cancel() }

// partition returns the state of partition i, and loads it on first use.
func (r *Replica) partition(i int) (*partitionState, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p, ok := r.partitions[i]
	if !ok {
		minNumber, err := r.storage.PartitionMeta(i)
		if err != nil {
			return nil, err
		}
		p = &partitionState{minNumber: minNumber}
		r.partitions[i] = p
	}
	return p, nil
}

// Adopt installs the Configs, keyed by partition, that are newer than the replica's own. From then
// on the replica rejects requests with lower numbers, even after a restart.
func (r *Replica) Adopt(configs map[int]Config) error {
	minNumbers := make(map[int]uint64)
	for i, c := range configs {
		p, err := r.partition(i)
		if err != nil {
			return err
		}
		p.mu.RLock()
		involved := c.Has(r.self) || p.config.Has(r.self)
		if involved && c.Number > p.minNumber {
			minNumbers[i] = c.Number
		}
		p.mu.RUnlock()
	}
	if len(minNumbers) > 0 {
		// Persist the numbers before serving under them, so that fencing survives a restart.
		if err := r.storage.SetPartitionMeta(minNumbers); err != nil {
			return err
		}
	}
	for i, c := range configs {
		p, err := r.partition(i)
		if err != nil {
			return err
		}
		p.adopt(c, r.self)
	}
	r.notifyChanged()
	return nil
}

// notifyChanged wakes the goroutines that wait on changed.
func (r *Replica) notifyChanged() {
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.change)
	r.change = make(chan struct{})
}

// changed returns a channel that is closed at the next adoption or completed state transfer. Call
// it before reading the state, so that no change is missed.
func (r *Replica) changed() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.change
}

// pendingWork returns the partitions that need a state transfer, and those whose records can be
// deleted.
func (r *Replica) pendingWork() (toCopy, toDrop []int) {
	r.mu.Lock()
	partitions := maps.Clone(r.partitions)
	r.mu.Unlock()
	for _, i := range slices.Sorted(maps.Keys(partitions)) {
		p := partitions[i]
		p.mu.RLock()
		member := p.config.Has(r.self)
		switch {
		case member && p.synced != p.config.Number:
			toCopy = append(toCopy, i)
		case !member && p.config.Number > 0 && !p.empty:
			toDrop = append(toDrop, i)
		}
		p.mu.RUnlock()
	}
	return toCopy, toDrop
}

func (p *partitionState) adopt(c Config, self Member) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.Number <= p.config.Number {
		return
	}
	alreadyCopied := p.synced == p.config.Number && p.config.isJointPhaseOf(&c)
	nothingToCopy := c.Number == 1 && c.Has(self)
	if alreadyCopied || nothingToCopy {
		p.synced = c.Number
	}
	p.config = c
	p.minNumber = max(p.minNumber, c.Number)
	p.empty = p.empty && !c.Has(self)
}

// Config returns the Config that the replica adopted last. Its Number is zero if there is none.
func (r *Replica) Config(partition int) Config {
	p, err := r.partition(partition)
	if err != nil {
		return Config{}
	}
	p.mu.RLock()
	defer p.mu.RUnlock()
	return p.config
}

// hasAdopted reports whether the replica has adopted the Config with the given number or a later
// one. That Config must also be at least as new as any that the replica adopted before it restarted.
// The caller holds p.mu.
func (p *partitionState) hasAdopted(number uint64) bool {
	return p.config.Number >= max(number, p.minNumber, 1)
}

// awaitConfig waits until p.hasAdopted(number), for at most configWaitTimeout.
func (r *Replica) awaitConfig(p *partitionState, number uint64) {
	var timeout <-chan time.Time
	for {
		changed := r.changed()
		p.mu.RLock()
		adopted := p.hasAdopted(number)
		p.mu.RUnlock()
		if adopted {
			return
		}
		if timeout == nil {
			timeout = time.After(configWaitTimeout)
		}
		select {
		case <-changed:
		case <-timeout:
			return
		case <-r.ctx.Done():
			return
		}
	}
}

// errNotSynced means that a state transfer must be retried.
var errNotSynced = errors.New("register: state transfer incomplete: no quorum, or the config changed")
