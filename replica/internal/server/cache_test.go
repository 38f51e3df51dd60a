package server

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func (h *fakeHost) readCached(key protocol.Key, stale bool) (protocol.Record, bool) {
	return h.server.ReadCached(&protocol.CachedRead{Key: key, PartitionCount: 1, Stale: stale})
}

func TestReadCached_DoesNotWaitForAnotherRead(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		a := f.startPrimary()
		a.call(getRequest())
		a.call(getRequest())
		synctest.Wait() // The engine gets no input until the time advances.

		var overlapped atomic.Bool
		a.onLeaseCheck.Store(new(func() {
			a.onLeaseCheck.Store(nil)
			go func() {
				_, hit := a.readCached(testKey, false)
				overlapped.Store(hit)
			}()
			// Virtual time stands while a goroutine waits for a mutex, so a timer could not end this wait.
			for i := 0; i < 50_000_000 && !overlapped.Load(); i++ {
				runtime.Gosched()
			}
			if !overlapped.Load() {
				t.Error("a second read did not finish during the first")
			}
		}))
		if _, hit := a.readCached(testKey, false); !hit {
			t.Error("the key is not cached")
		}
	})
}

// register is a key with one writer, whose values only rise.
type register struct {
	key protocol.Key
	// revealed is the highest value that a finished call has written or read.
	revealed atomic.Uint64
}

func (r *register) reveal(value uint64) {
	for old := r.revealed.Load(); old < value && !r.revealed.CompareAndSwap(old, value); {
		old = r.revealed.Load()
	}
}

// The race detector finds a cached read that writes to the engine. The values show one that is not linearizable.
func TestReadCached_IsLinearizableDuringWritesEvictionsExpiryAndAHandover(t *testing.T) {
	const (
		keys, valueBytes = 32, 48 << 10 // more than the cache holds
		rounds, pause    = 32, 7 * time.Millisecond
		ttl              = 40 * time.Millisecond // Each key is written every eight rounds, which is 56 ms.
	)
	runFixture(t, func(t *testing.T, f *fixture) {
		a, b := f.startPrimary(), f.startLearner()
		b.finishCopy()
		registers := make([]register, keys)
		for i := range registers {
			registers[i].key = protocol.Key{Table: "table", Name: strconv.Itoa(i)}
		}
		// A third of the keys have no TTL, and a third have one on each clock. A value is the time of its write.
		write := func(h *fakeHost, i int) {
			r, now := &registers[i], uint64(a.server.Now())
			request := f.setRequest(fmt.Sprint(i, now))
			m := &request.Write.Mutations[0]
			m.Key, m.Value = r.key, bytes.Repeat(binary.BigEndian.AppendUint64(nil, now), valueBytes/8)
			if i%3 > 0 {
				m.TTL, m.WallClock = ttl, i%3 == 2
			}
			if h.call(request).Status == protocol.StatusOK {
				r.reveal(now)
			}
		}
		hits := map[*fakeHost]*atomic.Int64{a: {}, b: {}}
		read := func(h *fakeHost, i int) {
			r := &registers[i]
			revealed := r.revealed.Load()
			h.readCached(r.key, true)
			record, hit := h.readCached(r.key, false)
			if hit {
				hits[h].Add(1)
			} else {
				response := h.call(protocol.Request{Op: protocol.OpGet, Keys: []protocol.Key{r.key}})
				if response.Status != protocol.StatusOK {
					return
				}
				record = response.Records[0]
			}
			if !record.Exists {
				if revealed > 0 && (i%3 == 0 || a.server.Now() < time.Duration(revealed)+ttl) {
					t.Errorf("%s has lost the value %d of key %d", h.id, revealed, i)
				}
				return
			}
			value := binary.BigEndian.Uint64(record.Value)
			if value < revealed {
				t.Errorf("%s has the value %d of key %d, after a call has shown %d", h.id, value, i, revealed)
			}
			r.reveal(value)
		}

		for round := range rounds {
			var calls sync.WaitGroup
			for _, h := range []*fakeHost{a, b} {
				for i := round % 8; i < keys; i += 8 {
					calls.Go(func() { write(h, i) })
					calls.Go(func() {
						for other := range keys {
							read(h, i)
							read(h, other)
						}
					})
				}
			}
			if round == rounds/2 {
				f.commit(fsm.MoveStart{Version: f.partition().Version, From: nodeA, To: nodeB, RoleOnly: true})
				if err := a.server.Drain(t.Context(), 0, a.Topology().Version); err != nil {
					t.Error(err)
				}
				f.commit(fsm.Ack{
					Node: nodeA, Incarnation: a.incarnation, Session: f.partition().Move.Session, Step: fsm.AckRevoked,
				})
			}
			calls.Wait()
			time.Sleep(pause)
		}
		if hits[a].Load() == 0 || hits[b].Load() == 0 {
			t.Errorf("the primaries had %d and %d hits, want some on each", hits[a].Load(), hits[b].Load())
		}
	})
}
