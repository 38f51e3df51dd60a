package matrix

import (
	"maps"
	"slices"
	"sync"
	"testing"
)

// ledger records the writes, and decides which of them the cluster may lose.
//
// For each write it keeps the holders: the nodes whose disk or memory is known to have it. Suppose that node 0
// and node 1 are in sync when the write "a" is acknowledged, so both hold it. Node 0 goes down, and node 1 alone
// acknowledges "b". Now the test destroys the disk of node 1. That excuses the loss of "b". It does not excuse
// the loss of "a", whatever the cluster or an operator does next, because the disk of node 0 still has it.
//
// Only the test's own destruction excuses a loss. A replica that the cluster deletes excuses nothing.
// The methods may be called concurrently.
type ledger struct {
	mu     sync.Mutex
	writes map[string]*write
	// denied has the errors that have promised that their write had no effect.
	denied map[string]error
}

type write struct {
	acknowledged bool
	// holders is nil until the first call of observe after the acknowledgement.
	holders map[int]bool
	// excused means that the test has destroyed the last copy.
	excused bool
	// reverted means that the test has restored a backup which may lack the write.
	reverted bool
	// exposed means that the primary of a state has failed before a checkpoint had to have the write.
	exposed bool
	// missed means that a read did not find the key after the acknowledgement.
	missed bool
	// lossesBefore is the Partition.Losses of the key when the write began.
	lossesBefore uint64
}

// placement tells where the replicas of a key are.
type placement struct {
	// inSync are the running nodes that have every acknowledged write of the key's partition.
	inSync []int
	// released are the nodes that know that they have no replica, and so may have deleted the key.
	released []int
}

func newLedger() *ledger {
	return &ledger{writes: make(map[string]*write), denied: make(map[string]error)}
}

func (l *ledger) begin(key string, losses uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writes[key] = &write{lossesBefore: losses}
}

// end records the outcome of a write. The ledger forgets a failed one that may or may not be stored.
func (l *ledger) end(key string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writes[key].acknowledged = err == nil
	if err != nil {
		delete(l.writes, key)
	}
	if deniesEffect(err) {
		l.denied[key] = err
	}
}

// takeDenied returns the keys that must not be stored, with their errors, and forgets them.
func (l *ledger) takeDenied() map[string]error {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer clear(l.denied)
	return maps.Clone(l.denied)
}

// miss records that a read did not find an acknowledged key.
func (l *ledger) miss(key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writes[key].missed = true
}

// expose allows the loss of a write until the next audit, without a report.
func (l *ledger) expose(key string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if w := l.writes[key]; w != nil {
		w.exposed = true
	}
}

// keys returns the sorted keys of the acknowledged writes.
func (l *ledger) keys() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Sorted(maps.Keys(l.writes)), func(key string) bool {
		return !l.writes[key].acknowledged
	})
}

// observe updates the holders of the acknowledged writes.
func (l *ledger) observe(locate func(key string) placement) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, w := range l.writes {
		if !w.acknowledged {
			continue
		}
		where := locate(key)
		for _, node := range where.released {
			delete(w.holders, node)
		}
		for _, node := range where.inSync {
			if w.holders == nil {
				w.holders = make(map[int]bool)
			}
			w.holders[node] = true
		}
	}
}

// heldBy returns the keys that a node holds.
func (l *ledger) heldBy(node int) map[string]bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	held := make(map[string]bool)
	for key, w := range l.writes {
		held[key] = w.holders[node]
	}
	return held
}

// release records that the data of a node is gone after a planned change. That excuses no loss.
func (l *ledger) release(node int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range l.writes {
		delete(w.holders, node)
	}
}

// destroy records that a stopped node has lost all keys except for the kept ones. A write without known holders,
// such as one in flight, is excused unless a running replica of its partition is in sync.
func (l *ledger) destroy(node int, kept map[string]bool, locate func(key string) placement) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, w := range l.writes {
		switch {
		case w.holders == nil:
			w.excused = w.excused || len(locate(key).inSync) == 0
		case w.holders[node] && !kept[key]:
			delete(w.holders, node)
			w.excused = w.excused || len(w.holders) == 0
		}
	}
}

// destroyAll records that no node has any key. That does not excuse a write that a read has missed before.
func (l *ledger) destroyAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, w := range l.writes {
		clear(w.holders)
		w.excused = w.excused || !w.missed
	}
}

// revertTo records the restore of a backup that began when the sorted keys were acknowledged. It may have undone all
// other writes so far, which is no loss.
func (l *ledger) revertTo(keys []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, w := range l.writes {
		_, isKept := slices.BinarySearch(keys, key)
		w.reverted = !isKept
	}
}

// verdict lists the sorted keys that reads have missed.
type verdict struct {
	// destroyed were lost although a node had them.
	destroyed []string
	// silent had no copy left, but the cluster has not reported a loss.
	silent []string
	// accepted had no copy left, and the cluster has reported a loss.
	accepted []string
}

// audit judges the missed keys, and forgets them. The excuses of the other keys end. The argument returns the
// current Partition.Losses of a key.
func (l *ledger) audit(losses func(key string) uint64) (v verdict) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(l.writes)) {
		w := l.writes[key]
		switch {
		case !w.missed:
			w.excused, w.reverted, w.exposed = false, false, false
			w.lossesBefore = losses(key)
			continue
		case w.reverted, w.exposed:
		case !w.excused:
			v.destroyed = append(v.destroyed, key)
		case losses(key) <= w.lossesBefore:
			v.silent = append(v.silent, key)
		default:
			v.accepted = append(v.accepted, key)
		}
		delete(l.writes, key)
	}
	return v
}

func TestLedger_ExcusesOnlyTheDestructionOfTheLastCopy(t *testing.T) {
	inSyncOn := func(nodes ...int) func(string) placement {
		return func(string) placement { return placement{inSync: nodes} }
	}
	l := newLedger()
	acknowledge := func(key string, losses uint64, nodes ...int) {
		l.begin(key, losses)
		l.end(key, nil)
		l.observe(inSyncOn(nodes...))
	}
	acknowledge("on both", 0, 0, 1)
	acknowledge("in the snapshot", 0, 1)
	snapshot := l.heldBy(1)
	acknowledge("reported", 0, 1)
	acknowledge("not reported", 1, 1)
	l.destroy(1, snapshot, inSyncOn())
	l.release(0)
	for _, key := range l.keys() {
		l.miss(key)
	}

	got := l.audit(func(string) uint64 { return 1 })

	if !slices.Equal(got.destroyed, []string{"in the snapshot", "on both"}) ||
		!slices.Equal(got.silent, []string{"not reported"}) || !slices.Equal(got.accepted, []string{"reported"}) {
		t.Errorf("the verdict is %+v", got)
	}
}
