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
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	// clientKeys is the number of distinct keys that the clients write.
	clientKeys = 48
	// writeTimeout bounds one client write, including its retries.
	writeTimeout = 2 * time.Second
	// hookDeliveryTimeout is how long hooks may take to receive the final assignments.
	hookDeliveryTimeout = 2 * time.Minute
	// ownerCheckInterval is the period of the ownership check. The check also runs whenever a node
	// applies a topology version.
	ownerCheckInterval = 20 * time.Millisecond
)

// runningNode returns the store and the ClusterKit of node i. Both are nil if it is not running.
func (w *World) runningNode(i int) (*store, *clusterkit.ClusterKit) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n := w.nodes[i]; n != nil && n.Kit != nil {
		return n.store, n.Kit
	}
	return nil, nil
}

// nextWriteSeq returns a new sequence number, which is unique in the cluster.
func (w *World) nextWriteSeq() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writeSeq++
	return w.writeSeq
}

// StartClients starts the writing clients and the periodic ownership check. They run until Verify or
// Close is called.
func (w *World) StartClients(rng *rand.Rand, clients int) {
	ctx, cancel := context.WithCancel(context.Background())
	w.stopClients = cancel
	w.background.Go(func() {
		for wakeup.Sleep(ctx, ownerCheckInterval) {
			w.checkOwners()
		}
	})
	for c := range clients {
		//#nosec G404 -- the seed must reproduce the history
		clientRNG := rand.New(rand.NewPCG(rng.Uint64(), uint64(c)))
		w.background.Go(func() {
			for wakeup.Sleep(ctx, time.Duration(20+clientRNG.IntN(200))*time.Millisecond) {
				w.writeRandomKey(ctx, clientRNG)
			}
		})
	}
}

// writeRandomKey writes a random key through its primary. It retries until writeTimeout expires.
func (w *World) writeRandomKey(ctx context.Context, rng *rand.Rand) {
	key := keyNames[rng.IntN(clientKeys)]
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	for {
		// Try every node that considers itself the primary, because a client may have a stale
		// topology.
		for _, i := range w.Running() {
			_, kit := w.runningNode(i)
			if kit == nil {
				continue
			}
			p, err := kit.GetPartition(key)
			if err != nil || !kit.IsPrimary(p) {
				continue
			}
			if s, current := w.runningNode(i); s != nil && current == kit {
				if rec, err := s.write(ctx, kit, key); err == nil {
					w.recordAck(p.Index, key, rec)
					return
				}
			}
		}
		if !wakeup.Sleep(ctx, 25*time.Millisecond) {
			return
		}
	}
}

// recordAck records that a client received an acknowledgement for a write to partition p.
func (w *World) recordAck(p int, key string, rec record) {
	w.tracef("acknowledged %s of partition-%d: epoch %d, write %d", key, p, rec.epoch, rec.seq)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acks++
	if last, ok := w.acked[key]; !ok || rec.newerThan(last) {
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

// checkOwners checks, at one instant of virtual time, that at most one node considers itself the
// primary of each partition. It checks each key too, because nodes can map a key to different
// partitions during a split.
func (w *World) checkOwners() {
	var partitionPrimaries []int     // primary by partition index; 0 means none, because node numbers start at 1
	var keyPrimaries [clientKeys]int // primary by key index
	for _, i := range w.Running() {
		_, kit := w.runningNode(i)
		if kit == nil {
			continue
		}
		partitions := kit.Snapshot().Partitions
		// Grow the slice if this node knows more partitions.
		partitionPrimaries = append(partitionPrimaries, make([]int, max(0, len(partitions)-len(partitionPrimaries)))...)
		for _, p := range partitions {
			if !kit.IsPrimary(p) {
				continue
			}
			if other := partitionPrimaries[p.Index]; other != 0 {
				w.recordViolation(fmt.Errorf("%s: %s and %s are both primary", p.ID, NodeID(other), NodeID(i)))
			}
			partitionPrimaries[p.Index] = i
		}
		for k, key := range keyNames {
			if p, err := kit.GetPartition(key); err != nil || !kit.IsPrimary(p) {
				continue
			}
			if other := keyPrimaries[k]; other != 0 {
				w.recordViolation(fmt.Errorf("%s: %s and %s both own the key", key, NodeID(other), NodeID(i)))
			}
			keyPrimaries[k] = i
		}
	}
}

// Verify stops the clients and waits for the cluster to settle. It then checks that every hook
// received the final assignments and that no acknowledged write was lost.
func (w *World) Verify() error {
	if w.stopClients != nil {
		w.stopClients()
	}
	time.Sleep(2 * writeTimeout) // let in-flight writes finish
	if err := w.Await(10*time.Minute, "settled after the clients stopped", w.Settled); err != nil {
		return err
	}
	// Hooks are slow and may need retries, so poll.
	for deadline := time.Now().Add(hookDeliveryTimeout); ; time.Sleep(time.Second) {
		err := w.checkHookAssignments()
		if err == nil {
			break
		}
		if time.Now().After(deadline) {
			return err
		}
	}
	_, kit := w.runningNode(w.Running()[0])
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.acks == 0 {
		return fmt.Errorf("sim: no write was acknowledged, so the history verifies nothing")
	}
	for key, rec := range w.acked {
		p, err := kit.GetPartition(key) // the partition may have split since the write
		if err != nil {
			return err
		}
		primary := w.nodes[nodeNumber(p.Primary)]
		primary.store.disk.mu.Lock()
		stored := primary.store.disk.replica(p.Index).keys[key]
		primary.store.disk.mu.Unlock()
		if rec.newerThan(stored) {
			return fmt.Errorf("sim: %s was acknowledged at %v, its primary %s has %v", key, rec, p.Primary, stored)
		}
	}
	return nil
}

// checkHookAssignments compares the last assignment that each hook applied with the topology.
func (w *World) checkHookAssignments() error {
	t := w.Topology(w.Running()[0])
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, n := range w.nodes {
		if n.Kit == nil {
			continue
		}
		member := t.Node(NodeID(i))
		n.store.mu.Lock()
		for _, p := range t.Partitions {
			assignment := t.Assignment(member, p)
			last, known := n.store.applied[p.Index]
			wantRole := assignment.Role
			wrongRole := (known && last.role != wantRole) || (!known && wantRole != topology.RoleNone)
			wrongEpoch := known && assignment.Epoch != 0 && last.epoch != assignment.Epoch
			if wrongRole || wrongEpoch {
				n.store.mu.Unlock()
				return fmt.Errorf("sim: %s: last assignment applied by the hook of %s = %+v, want %+v",
					p.ID, member.ID, last, assignment)
			}
		}
		n.store.mu.Unlock()
	}
	return nil
}

// Wipe erases the application data, identity and Raft log of a node. The node must not be running.
func (w *World) Wipe(i int) error {
	w.tracef("wipe %s", NodeID(i))
	w.disks[i] = &disk{replicas: make(map[int]*replica)}
	return os.RemoveAll(filepath.Join(w.dir, NodeID(i)))
}
