package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// clientKeys is how many keys the clients write in turn.
	clientKeys = 48
	// writeWithin is a client's patience.
	writeWithin = 2 * time.Second
	// toldWithin is how long hooks may take to be told of the last state.
	toldWithin = 2 * time.Minute
	// ownersEvery is how often, beside every applied version, ownership is
	// looked at on all nodes at once.
	ownersEvery = 20 * time.Millisecond
)

// running returns a running node's store and kit, or nil.
func (w *World) running(i int) (*store, *clusterkit.ClusterKit) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n := w.nodes[i]; n != nil && n.Kit != nil {
		return n.store, n.Kit
	}
	return nil, nil
}

// next numbers writes.
func (w *World) next() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seq++
	return w.seq
}

// Live starts clients that write, and the watch over ownership, until Close.
func (w *World) Live(rng *rand.Rand, clients int) {
	ctx, cancel := context.WithCancel(context.Background())
	w.quiet = cancel
	w.watch.Go(func() {
		for wakeup.Sleep(ctx, ownersEvery) {
			w.checkOwners()
		}
	})
	for c := range clients {
		own := rand.New(rand.NewPCG(rng.Uint64(), uint64(c))) //#nosec G404 -- a seed repeats the history
		w.watch.Go(func() {
			for wakeup.Sleep(ctx, time.Duration(20+own.IntN(200))*time.Millisecond) {
				w.clientWrites(ctx, own)
			}
		})
	}
}

// clientWrites has one key written by whoever owns it.
func (w *World) clientWrites(ctx context.Context, rng *rand.Rand) {
	key := keyNames[rng.IntN(clientKeys)]
	ctx, cancel := context.WithTimeout(ctx, writeWithin)
	defer cancel()
	for {
		// The client may know any node's view of who the primary is.
		for _, i := range w.Running() {
			_, kit := w.running(i)
			if kit == nil {
				continue
			}
			p, err := kit.GetPartition(key)
			if err != nil || !kit.IsPrimary(p) {
				continue
			}
			if s, k := w.running(i); s != nil && k == kit {
				if rec, err := s.write(ctx, kit, key); err == nil {
					w.acknowledged(p.Index, key, rec)
					return
				}
			}
		}
		if !wakeup.Sleep(ctx, 25*time.Millisecond) {
			return
		}
	}
}

// acknowledged notes that a client was told that its write is safe.
func (w *World) acknowledged(p int, key string, rec record) {
	w.note("acknowledged %s of partition-%d: epoch %d, write %d", key, p, rec.epoch, rec.seq)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acks++
	if last, ok := w.acked[key]; !ok || rec.newer(last) {
		w.acked[key] = rec
	}
}

// keyNames are the clients' keys.
var keyNames = func() (all [clientKeys]string) {
	for k := range all {
		all[k] = "key-" + strconv.Itoa(k)
	}
	return all
}()

// checkOwners looks at all nodes in one instant of virtual time: no partition
// has two of them that take themselves for its primary, and no key has, whatever
// partition they take it to belong to.
func (w *World) checkOwners() {
	var owner []int // by partition; nodes count from 1
	var keys [clientKeys]int
	for _, i := range w.Running() {
		_, kit := w.running(i)
		if kit == nil {
			continue
		}
		partitions := kit.Snapshot().Partitions
		owner = append(owner, make([]int, max(0, len(partitions)-len(owner)))...)
		for _, p := range partitions {
			if !kit.IsPrimary(p) {
				continue
			}
			if other := owner[p.Index]; other != 0 {
				w.fault(fmt.Errorf("%s: %s and %s are primary at once", p.ID, Name(other), Name(i)))
			}
			owner[p.Index] = i
		}
		for k, key := range keyNames {
			if p, err := kit.GetPartition(key); err != nil || !kit.IsPrimary(p) {
				continue
			}
			if other := keys[k]; other != 0 {
				w.fault(fmt.Errorf("%s: %s and %s own it at once", key, Name(other), Name(i)))
			}
			keys[k] = i
		}
	}
}

// Verify checks, once the cluster is at rest, that no acknowledged write is
// lost and that every hook knows the last state.
func (w *World) Verify() error {
	if w.quiet != nil {
		w.quiet()
	}
	time.Sleep(2 * writeWithin) // what is under way ends
	if err := w.Await(10*time.Minute, "settled when the clients are gone", w.Settled); err != nil {
		return err
	}
	// Hooks dawdle, stumble and are asked again.
	for end := time.Now().Add(toldWithin); ; time.Sleep(time.Second) {
		err := w.checkTold()
		if err == nil {
			break
		}
		if time.Now().After(end) {
			return err
		}
	}
	_, kit := w.running(w.Running()[0])
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.acks == 0 {
		return fmt.Errorf("sim: no write was acknowledged: the history shows nothing")
	}
	for key, rec := range w.acked {
		p, err := kit.GetPartition(key) // it may have become two since
		if err != nil {
			return err
		}
		primary := w.nodes[indexOf(p.Primary)]
		primary.store.disk.mu.Lock()
		has := primary.store.disk.replica(p.Index).keys[key]
		primary.store.disk.mu.Unlock()
		if rec.newer(has) {
			return fmt.Errorf("sim: %s was acknowledged at %v, its primary %s has %v", key, rec, p.Primary, has)
		}
	}
	return nil
}

// checkTold compares what hooks were told last with what the topology wants.
func (w *World) checkTold() error {
	t := w.Topology(w.Running()[0])
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, n := range w.nodes {
		if n.Kit == nil {
			continue
		}
		me := t.Node(Name(i))
		n.store.mu.Lock()
		for _, p := range t.Partitions {
			assignment := t.Assignment(me, p)
			last, known := n.store.told[p.Index]
			wrong := known && last.after != assignment.Role || !known && assignment.Role != topology.RoleNone
			if wrong || known && assignment.Epoch != 0 && last.epoch != assignment.Epoch {
				n.store.mu.Unlock()
				return fmt.Errorf("sim: %s: the hook of %s was told %+v last, the topology wants %+v",
					p.ID, me.ID, last, assignment)
			}
		}
		n.store.mu.Unlock()
	}
	return nil
}

// Wipe empties the disk of a node that does not run: data, identity and log.
func (w *World) Wipe(i int) error {
	w.note("wipe %s", Name(i))
	w.disks[i] = &disk{parts: make(map[int]*replica)}
	return os.RemoveAll(filepath.Join(w.dir, Name(i)))
}
