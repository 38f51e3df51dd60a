package histories

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// store models the application on one node. It follows only the documented replication rules:
//
//   - A primary serves requests while IsPrimary is true.
//   - The primary sends every write, with its epoch, to all nodes that GetReplicas returns.
//   - A replica uses the epoch as a fencing token: it rejects epochs below the highest it has seen.
//   - The primary acknowledges a write once all replicas have stored it and the epoch is unchanged.
//   - A learner copies from the primary, after the primary has applied the version that added the learner.
//   - A revoked primary waits for its in-flight writes.
//
// Its data survives a crash, and is lost only when the disk is wiped.
type store struct {
	world *world
	node  int
	kit   *clusterkit.ClusterKit
	ip    string
	disk  *disk

	mu       sync.Mutex
	inFlight map[int]int // number of in-flight writes as primary, by partition
	rng      *rand.Rand
	// applied holds the last assignment that the hook applied successfully, by partition.
	applied map[int]hookAssignment
}

// hookAssignment is an assignment that the transition hook received.
type hookAssignment struct {
	role    topology.Role
	epoch   uint64
	session uint64
	version uint64
}

// disk holds the application data that survives a crash.
type disk struct {
	host     string // the IP address of the machine
	volatile bool   // a restart replaces the disk with an empty one

	mu       sync.Mutex
	replicas map[int]*replica
}

// replica is one partition's data on one node.
type replica struct {
	epoch uint64 // highest epoch seen; writes with a lower epoch are rejected
	keys  map[string]record
}

// record identifies one write. Records are ordered by epoch, then by sequence number.
type record struct{ epoch, seq uint64 }

func (r record) newerThan(other record) bool {
	return r.epoch > other.epoch || (r.epoch == other.epoch && r.seq > other.seq)
}

// replica returns the data of partition p, and creates it if needed. The caller holds d.mu.
func (d *disk) replica(p int) *replica {
	r := d.replicas[p]
	if r == nil {
		r = &replica{keys: make(map[string]record)}
		d.replicas[p] = r
	}
	return r
}

// accept stores a replicated record. It returns errFenced if the replica has seen a higher epoch.
func (d *disk) accept(p int, epoch uint64, key string, rec record) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.replica(p)
	if epoch < r.epoch {
		return errFenced
	}
	r.epoch = epoch
	if rec.newerThan(r.keys[key]) {
		r.keys[key] = rec
	}
	return nil
}

// split moves the keys that belong to the child partition out of the parent.
func (d *disk) split(s clusterkit.Split) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.replicas[s.From] == nil {
		return
	}
	from, into := d.replica(s.From), d.replica(s.Into)
	into.epoch = max(into.epoch, from.epoch)
	for key, rec := range from.keys {
		if !s.Moves(key) {
			continue
		}
		delete(from.keys, key)
		if rec.newerThan(into.keys[key]) {
			into.keys[key] = rec
		}
	}
}

// position returns the epoch and sequence number of the newest write in partition p.
func (d *disk) position(p int) (epoch, sequence uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var last record
	for _, rec := range d.replica(p).keys {
		if rec.newerThan(last) {
			last = rec
		}
	}
	return last.epoch, last.seq
}

var (
	errFenced     = errors.New("fenced by a higher epoch")
	errNoResponse = errors.New("no response")
	errNotPrimary = errors.New("not the primary")
)

// newStore returns the application of a node that is about to start.
func newStore(w *world, node int, kit *clusterkit.ClusterKit) *store {
	return &store{
		world: w, node: node, kit: kit, ip: w.disks[node].host, disk: w.disks[node],
		inFlight: make(map[int]int), applied: make(map[int]hookAssignment),
		rng: rand.New(rand.NewPCG(uint64(w.cluster.Len()), uint64(node))),
	}
}

// transition is the OnTransition hook.
func (s *store) transition(ctx context.Context, t clusterkit.Transition) error {
	if s.world.instantHooks {
		return nil
	}
	err := s.injectHookFault(ctx)
	if err == nil {
		err = s.applyTransition(ctx, t)
	}
	s.world.tracef("hook of %s: %s becomes %s at epoch %d, session %d, version %d: %v",
		nodeID(s.node), t.PartitionID, t.After, t.Epoch, t.Session, t.Version, err)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.applied[t.Partition] = hookAssignment{t.After, t.Epoch, t.Session, t.Version}
	return nil
}

// split is the OnSplit hook. It splits the local data after a random delay.
func (s *store) split(ctx context.Context, split clusterkit.Split) error {
	s.mu.Lock()
	pause := time.Duration(s.rng.IntN(10)) * time.Millisecond
	s.mu.Unlock()
	if !wakeup.Sleep(ctx, pause) {
		return ctx.Err()
	}
	s.disk.split(split)
	s.world.tracef("%s splits partition-%d", nodeID(s.node), split.From)
	return nil
}

// injectHookFault sleeps for a random time. If flakyHooks is set, it sometimes returns an error.
func (s *store) injectHookFault(ctx context.Context) error {
	s.mu.Lock()
	pause := time.Duration(s.rng.IntN(60)) * time.Millisecond
	fail := s.world.flakyHooks && s.rng.IntN(4) == 0
	s.mu.Unlock()
	if !wakeup.Sleep(ctx, pause) {
		return ctx.Err()
	}
	if fail {
		return errors.New("injected hook failure")
	}
	return nil
}

// applyTransition prepares the local data for the partition's new role.
func (s *store) applyTransition(ctx context.Context, t clusterkit.Transition) error {
	switch t.After {
	case clusterkit.RoleLearner:
		return s.copyFromPrimary(ctx, t)
	case clusterkit.RoleRevoked:
		for {
			s.mu.Lock()
			idle := s.inFlight[t.Partition] == 0
			s.mu.Unlock()
			if idle {
				return nil
			}
			if !wakeup.Sleep(ctx, 5*time.Millisecond) {
				return ctx.Err()
			}
		}
	case clusterkit.RolePrimary, clusterkit.RoleReplica:
		// Raise the epoch to fence in-flight writes from an earlier primary.
		s.disk.mu.Lock()
		defer s.disk.mu.Unlock()
		r := s.disk.replica(t.Partition)
		r.epoch = max(r.epoch, t.Epoch)
	case clusterkit.RoleNone:
		s.disk.mu.Lock()
		defer s.disk.mu.Unlock()
		delete(s.disk.replicas, t.Partition)
	}
	return nil
}

// copyFromPrimary replaces the local data of a partition with the primary's data.
func (s *store) copyFromPrimary(ctx context.Context, t clusterkit.Transition) error {
	if len(t.Sources) == 0 {
		return errors.New("no source to copy from")
	}
	source, sourceKit := s.world.runningNode(nodeNumber(t.Sources[0].ID))
	if source == nil || !s.transmit(ctx, source.ip) {
		return errNoResponse
	}
	waitCtx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if err := sourceKit.WaitVersion(waitCtx, t.Version); err != nil {
		return err
	}
	partition := sourceKit.Snapshot().Partitions[t.Partition]
	if partition.Primary != t.Sources[0].ID || partition.Epoch != t.Epoch {
		return fmt.Errorf("%s is not the primary of epoch %d", t.Sources[0].ID, t.Epoch)
	}
	source.disk.mu.Lock()
	data := maps.Clone(source.disk.replica(t.Partition).keys)
	source.disk.mu.Unlock()
	const keysPerMillisecond = 4 // the simulated copy speed
	copyTime := time.Duration(len(data)/keysPerMillisecond) * time.Millisecond
	if !wakeup.Sleep(ctx, copyTime) || !s.transmit(ctx, source.ip) {
		return errNoResponse
	}
	s.disk.mu.Lock()
	defer s.disk.mu.Unlock()
	r := s.disk.replica(t.Partition)
	if t.Epoch < r.epoch {
		return errFenced
	}
	// Keep the records of this epoch that arrived during the copy, because they are newer. Drop older
	// local records that the primary does not have: they were never acknowledged.
	for key, rec := range r.keys {
		if rec.epoch == t.Epoch && rec.newerThan(data[key]) {
			data[key] = rec
		}
	}
	r.epoch = t.Epoch
	r.keys = data
	return nil
}

// write executes a client's write as the primary, and replicates it.
func (s *store) write(ctx context.Context, key string) (record, error) {
	p, err := s.kit.GetPartition(key)
	if err != nil {
		return record{}, err
	}
	token, err := s.kit.Token(p)
	if err != nil {
		return record{}, errNotPrimary
	}
	s.mu.Lock()
	s.inFlight[p.Index]++
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		s.inFlight[p.Index]--
		s.mu.Unlock()
	}()
	// Read the replica list and write locally under one lock. A concurrent copy then either includes
	// the record, or its learner is in the list and receives the record.
	s.disk.mu.Lock()
	partition := s.kit.Snapshot().Partitions[p.Index]
	r := s.disk.replica(p.Index)
	current, err := s.kit.Token(p)
	if err != nil || current != token || r.epoch > token.Epoch || partition.Epoch != token.Epoch {
		s.disk.mu.Unlock()
		return record{}, errNotPrimary
	}
	r.epoch = token.Epoch
	rec := record{token.Epoch, s.world.nextWriteSeq()}
	r.keys[key] = rec
	targets := s.kit.GetReplicas(p)
	s.disk.mu.Unlock()
	for _, n := range targets {
		if err := s.replicate(ctx, n.ID, p.Index, token.Epoch, key, rec); err != nil {
			return rec, err
		}
	}
	// The epoch may have changed while this node waited for the replicas.
	if latest := s.kit.Snapshot().Partitions[p.Index]; latest.Epoch != token.Epoch {
		return rec, errNotPrimary
	}
	return rec, nil
}

// replicate sends a record to one replica. It retries until the replica acknowledges the record, the
// replica no longer takes writes, the epoch changes or ctx expires.
func (s *store) replicate(
	ctx context.Context, to string, p int, epoch uint64, key string, rec record,
) error {
	for {
		if target, _ := s.world.runningNode(nodeNumber(to)); target != nil && s.transmit(ctx, target.ip) {
			err := target.disk.accept(p, epoch, key, rec)
			// The second transmit simulates the acknowledgement.
			if errors.Is(err, errFenced) || (err == nil && s.transmit(ctx, target.ip)) {
				return err
			}
		}
		t := s.kit.Snapshot()
		r := t.Partitions[p].Replica(to)
		needed := r != nil && r.TakesWrites() && t.Active(to)
		switch {
		case t.Partitions[p].Epoch != epoch:
			return errFenced
		case !needed:
			return nil
		}
		if !wakeup.Sleep(ctx, 20*time.Millisecond) {
			return errNoResponse
		}
	}
}

// transmit simulates one message to the given IP address, and reports whether it arrived.
func (s *store) transmit(ctx context.Context, to string) bool {
	delay, ok := s.world.network.Send(s.ip, to)
	return wakeup.Sleep(ctx, delay) && ok
}
