package raftstore

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/raftstore/internal/disk"
)

// stallWrites blocks the log writes of the given stores until resume is called.
func stallWrites(stores ...*faultyStore) (resume func()) {
	gate := make(chan struct{})
	for _, s := range stores {
		s.stall.Store(&gate)
	}
	return func() {
		for _, s := range stores {
			s.stall.Store(nil)
		}
		close(gate)
	}
}

// startCommit commits an entry in the background. The channel receives the result.
func (c *cluster) startCommit(leader *member) <-chan error {
	done := make(chan error, 1)
	go func() {
		_, err := c.commitName(leader, "new")
		done <- err
	}()
	return done
}

func TestStoreLogs_ReturnsOnlyAfterTheWrite(t *testing.T) {
	for _, kind := range []raft.LogType{raft.LogCommand, raft.LogNoop, raft.LogBarrier, raft.LogConfiguration} {
		t.Run(kind.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c, stores := newFaultyCluster(t)
				m := c.leader()
				entry := &raft.Log{Index: m.store.LastIndex() + 1, Term: m.store.Term(), Type: kind}
				resume := stallWrites(stores[m])
				stored := make(chan error, 1)
				go func() { stored <- m.store.disk.StoreLog(entry) }()
				synctest.Wait()
				if len(stored) != 0 {
					t.Error("StoreLog returned while the write was stalled")
				}
				resume()
				if err := <-stored; err != nil {
					t.Fatal(err)
				}
				if err := stores[m].GetLog(entry.Index, new(raft.Log)); err != nil {
					t.Errorf("the entry is not in the database after StoreLog returned: %v", err)
				}
			})
		})
	}
}

func TestCommit_WaitsForDisks(t *testing.T) {
	for name, stallLeader := range map[string]bool{"leader": true, "followers": false} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c, stores := newFaultyCluster(t)
				leader := c.leader()
				var stalled []*faultyStore
				// Stall either only the leader or all followers.
				for m, s := range stores {
					if (m == leader) == stallLeader {
						stalled = append(stalled, s)
					}
				}
				resume := stallWrites(stalled...)
				done := c.startCommit(leader)
				time.Sleep(disk.StallTimeout / 2)
				if len(done) != 0 {
					t.Error("the commit returned while the writes were stalled")
				}
				for _, m := range c.members {
					if appliedName(m) == "new" {
						t.Errorf("%s applied the entry while the writes were stalled", m.name)
					}
				}
				resume()
				if err := <-done; err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}
