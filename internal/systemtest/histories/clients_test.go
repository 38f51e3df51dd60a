package histories

import (
	"context"
	"math/rand/v2"
	"strconv"
	"time"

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

// nextWriteSeq returns a new sequence number, which is unique in the cluster.
func (w *world) nextWriteSeq() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writeSeq++
	return w.writeSeq
}

// startClients starts the writing clients and the periodic ownership check. They run until verify is called
// or the history ends.
func (w *world) startClients(rng *rand.Rand, clients int) {
	ctx, cancel := context.WithCancel(context.Background())
	w.stopClients = cancel
	w.background.Go(func() {
		for wakeup.Sleep(ctx, ownerCheckInterval) {
			w.checkOwners()
		}
	})
	for c := range clients {
		clientRNG := rand.New(rand.NewPCG(rng.Uint64(), uint64(c)))
		w.background.Go(func() {
			for wakeup.Sleep(ctx, time.Duration(20+clientRNG.IntN(200))*time.Millisecond) {
				w.writeRandomKey(ctx, clientRNG)
			}
		})
	}
}

// writeRandomKey writes a random key through its primary. It retries until writeTimeout expires.
func (w *world) writeRandomKey(ctx context.Context, rng *rand.Rand) {
	key := keyNames[rng.IntN(clientKeys)]
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	for {
		// Try every node that considers itself the primary, because a client may have a stale
		// topology.
		for _, i := range w.cluster.Running() {
			s := w.cluster.App(i)
			p, err := s.kit.GetPartition(key)
			if err != nil || !s.kit.IsPrimary(p) {
				continue
			}
			if rec, err := s.write(ctx, key); err == nil {
				w.recordAck(p.Index, key, rec)
				return
			}
		}
		if !wakeup.Sleep(ctx, 25*time.Millisecond) {
			return
		}
	}
}

// recordAck records that a client received an acknowledgement for a write to partition p.
func (w *world) recordAck(p int, key string, rec record) {
	w.tracef("acknowledged %s of partition-%d: epoch %d, write %d", key, p, rec.epoch, rec.seq)
	w.mu.Lock()
	defer w.mu.Unlock()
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
