package machine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine/statedir"
	"github.com/skshohagmiah/clusterkit/ring"
)

// Splits
//
// Suppose that 16 partitions become 32, and that the last command of partition 3 was 900. The engine leaves the log to
// partition 3, and gives partition 19 an empty one. Each replica then divides its own state, and no data crosses the
// network:
//
//  1. The applier of partition 3 applies the log up to 900. Each command has the number of partitions, so it finds that
//     place even in a replay.
//  2. It saves a snapshot into the directory split-19, which the applier of partition 19 takes over. That also
//     copies the recent results, so that it can answer a repeated call.
//  3. It makes its own state durable, and records in its manifest that there are 32 partitions.
//  4. Both call Prune, and make the result durable.
//
// A crash repeats steps 2 or 4, which does no harm. The cluster does not wait for any of this; only the calls of the
// machine do. The primary cannot trim the log past 900 before every in-sync replica has finished step 3.

// splitUpTo divides the state until it has the given number of partitions. The instance must have applied every command
// of the smaller numbers.
func (a *applier) splitUpTo(partitions int) error {
	for a.dir.Manifest().Partitions < partitions {
		if !a.machine.Prunes {
			return errNoPrune
		}
		// A log that the partition has abandoned may end differently, and the child's log could never show that.
		if p, err := a.awaitFit(a.last, a.last, 0); err != nil {
			return err
		} else if !p.IsCurrent {
			if err := a.awaitLog(); err != nil {
				return err
			}
			continue
		}
		a.setPhase(PhaseOpening)
		if err := a.splitOnce(); err != nil {
			return fmt.Errorf("split: %w", err)
		}
		a.setPhase(PhaseApplying)
	}
	return nil
}

// maySplitFrom reports whether the replica may start from a state with the given number of partitions. If there has
// been a split since, the node must be one that keeps the child.
//
// Suppose that node-1 cannot save the first state of partition 19, and that partition 3 moves to node-2. Node-2 could
// replay the log and split the result, but would keep only its own half. Node-1 would then delete the only state that
// has the other one. Node-2 therefore waits for a snapshot, which node-1 offers only after its own split.
func (r *replica) maySplitFrom(partitions int) bool {
	t, self := r.manager.host.Topology(), r.manager.host.ID()
	if r.partition+partitions >= len(t.Partitions) {
		return true
	}
	child := t.Partitions[r.partition+partitions]
	return child.Replica(self) != nil && (child.Move == nil || child.Move.To != self || child.Move.RoleOnly)
}

var errNoPrune = errors.New("the state has the keys of other partitions: give the machine a Prune method")

func (a *applier) splitOnce() error {
	// A snapshot that is still being saved could include some of what follows.
	if err := a.checkpoints.awaitSnapshots(); err != nil {
		return err
	}
	count := a.dir.Manifest().Partitions
	child := a.partition + count
	if err := a.handOver(child, statedir.State{
		Index: a.last, Origin: a.last, Partitions: 2 * count, NeedsPrune: true, Upgrades: a.dir.Manifest().Upgrades,
		Checks: a.dir.Manifest().Checks,
	}); err != nil {
		return err
	}
	if a.last > a.dir.Manifest().Regular().Index {
		if err := a.checkpoints.take(); err != nil {
			return err
		}
	}
	err := a.amendHeader(func(header *statedir.Header) { header.Partitions, header.NeedsPrune = 2*count, true })
	if err != nil {
		return err
	}
	a.needsPrune = true
	return a.pruneIfNeeded()
}

// handOver saves the first state of a child, unless the child has one.
func (a *applier) handOver(child int, state statedir.State) error {
	path := a.machine.handoffPath(child)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if r := a.manager.replicaOf(a.machine.record, child); r != nil && r.durableState().Partitions != 0 {
		return nil
	}
	all := a.manager.host.Topology().Partitions
	if a.last == 0 && child < len(all) && all[a.partition].Losses > all[child].Losses {
		return nil // The parent has started empty after a loss that the child has not had.
	}
	saving := make(chan savedSnapshot, 1)
	if err := a.snapshot(func(saved savedSnapshot) { saving <- saved }); err != nil {
		return err
	}
	var saved savedSnapshot
	err := a.call("a snapshot's save function", func() error {
		if saved = <-saving; saved.err == nil { // The parent is about to prune the only other copy of these keys.
			saved.err = a.temps.verify(saved.path, &saved.header)
		}
		return saved.err
	})
	defer a.temps.remove(saved.path)
	if err != nil {
		return err
	}

	wrapper, err := a.temps.create()
	if err != nil {
		return err
	}
	defer a.temps.remove(wrapper)
	dir, err := statedir.Open(wrapper)
	if err == nil {
		err = dir.Commit(saved.path, statedir.Header{State: state, Files: saved.header.Files}, a.machine.record.Created)
	}
	if err != nil {
		return err
	}
	return fsutil.Rename(wrapper, path)
}

// adoptHandoff takes over the state that the parent has left, and reports whether there was one.
func (a *applier) adoptHandoff() (bool, error) {
	path := a.machine.handoffPath(a.partition)
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err := statedir.Remove(a.dir.Path()); err != nil {
		return false, err
	}
	if err := fsutil.Rename(path, a.dir.Path()); err != nil {
		return false, err
	}
	a.dir = nil
	if err := a.loadDir(); err != nil {
		return true, err
	}
	if manifest := a.dir.Manifest(); manifest != nil {
		a.inheritResults(manifest.Origin)
	}
	return true, nil
}

// inheritResults copies the parent's recent results, because a call that the parent has applied may be repeated here.
// origin is the parent's last command before the split. Later indexes mean different commands in the two partitions.
func (r *replica) inheritResults(origin uint64) {
	parent, _ := r.parent()
	if parent == nil {
		return
	}
	parent.mu.Lock()
	results := parent.results.clone()
	parent.mu.Unlock()
	results.forgetAfter(origin)
	r.update(func() { r.results = results })
}

// parent returns the local replica of the partition whose split has created this one, or nil. count is the number of
// partitions before that split.
func (r *replica) parent() (parent *replica, count int) {
	if r.partition < r.machine.roots {
		return nil, 0
	}
	count = r.machine.roots
	for 2*count <= r.partition {
		count *= 2
	}
	return r.manager.replicaOf(r.machine.record, r.partition-count), count
}

// splittingParent returns the local replica that is going to hand this one its first state, or nil.
func (r *replica) splittingParent() *replica {
	parent, count := r.parent()
	if parent == nil || !r.machine.isDeclared() {
		return nil
	}
	parent.mu.Lock()
	defer parent.mu.Unlock()
	if parent.state.Partitions > count || parent.phase == PhaseCopying {
		return nil
	}
	return parent
}

// pruneIfNeeded removes the keys of other partitions from the instance, and makes that durable.
func (a *applier) pruneIfNeeded() error {
	if !a.needsPrune {
		return nil
	}
	if !a.machine.Prunes {
		return errNoPrune
	}
	t := a.manager.host.Topology()
	hash, err := ring.ParseHash(t.Hash)
	if err != nil {
		return err
	}
	layout := format.LayoutOf(t)
	layout.Partitions = a.dir.Manifest().Partitions
	keep := func(key string) bool {
		partition, _ := layout.Locate(hash, key)
		return partition == a.partition
	}
	err = a.useInstance(false, func() error { return a.call("Prune", func() error { return a.open.Prune(keep) }) })
	if err != nil {
		return err
	}
	a.needsPrune = false
	return a.checkpoints.take()
}
