package raftstore

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// commit has an entry committed in the background.
func (c *cluster) commit(leader *member) (ended func() bool, done chan error) {
	done = make(chan error, 1)
	go func() {
		_, err := c.touch(leader, "new")
		done <- err
	}()
	return func() bool { return len(done) > 0 }, done
}

// TestFollowersWriteWhileTheirLeaderDoes: they have an entry while the leader's disk is still
// writing it, and nobody takes it for committed before the leader has it as well.
func TestFollowersWriteWhileTheirLeaderDoes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, sick := sickCluster(t)
		leader := c.leader()
		gate := make(chan struct{})
		sick[leader].hang.Store(&gate)
		ended, done := c.commit(leader)
		time.Sleep(100 * time.Millisecond)
		s := leader.store // raft tells a follower by and by what is committed
		to, told := s.servers()[1], &raft.AppendEntriesRequest{
			RPCHeader: s.header(), Term: s.Term(), PrevLogEntry: s.LastIndex(), PrevLogTerm: s.Term(),
			LeaderCommitIndex: s.LastIndex(),
		}
		if err := s.trans.AppendEntries(to.ID, to.Address, told, &raft.AppendEntriesResponse{}); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		for _, m := range c.members {
			if nodeName(m) == "new" {
				t.Errorf("%s has applied what its leader's disk does not have", m.name)
			}
			if got, want := m.store.LastIndex(), leader.store.LastIndex(); got != want {
				t.Errorf("%s has entries up to %d while its leader writes, want %d", m.name, got, want)
			}
		}
		if ended() {
			t.Error("committed before the leader's disk had it")
		}
		sick[leader].hang.Store(nil)
		close(gate)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
		for _, m := range c.members {
			if nodeName(m) != "new" {
				t.Errorf("%s was not told of the commit", m.name)
			}
		}
	})
}

// TestAnAnswerWaitsForTheDisk: an entry is committed when a majority has it on disk, and not
// when followers have it in memory.
func TestAnAnswerWaitsForTheDisk(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, sick := sickCluster(t)
		leader := c.leader()
		gate := make(chan struct{})
		for m, s := range sick {
			if m != leader {
				s.hang.Store(&gate)
			}
		}
		ended, done := c.commit(leader)
		time.Sleep(time.Second)
		if ended() {
			t.Error("committed although no follower has it on disk")
		}
		for _, s := range sick {
			s.hang.Store(nil)
		}
		close(gate)
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	})
}

// TestServersAreWrittenFirst: raft counts a change of the servers from the moment on at which
// it is stored, so that it must not be lost any more.
func TestServersAreWrittenFirst(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c, sick := sickCluster(t)
		gate, stored := make(chan struct{}), make(chan error, 1)
		m := c.members[0]
		sick[m].hang.Store(&gate)
		change := &raft.Log{Index: m.store.LastIndex() + 1, Type: raft.LogConfiguration}
		go func() { stored <- m.store.disk.StoreLogs([]*raft.Log{change}) }()
		synctest.Wait()
		if len(stored) != 0 {
			t.Error("a change of the servers counts before the disk has it")
		}
		sick[m].hang.Store(nil)
		close(gate)
		if err := <-stored; err != nil {
			t.Error(err)
		}
	})
}
