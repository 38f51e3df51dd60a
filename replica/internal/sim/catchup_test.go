package sim

import (
	"errors"
	"math"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
)

var errCatchUpLogFault = errors.New("injected fault of the catch-up log")

// catchUpLogDisk implements catchup.Files for one process.
type catchUpLogDisk struct {
	sim   *simulation
	files map[uint64][]byte
	// The disk blocks until the time stuck.
	stuck         time.Duration
	writes, reads int
}

func (d *catchUpLogDisk) Write(id uint64, data []byte) error {
	s := d.sim
	if s.volatile {
		s.failf("a volatile node writes to disk")
	}
	d.writes++
	d.files[id] = data
	if !s.chance(s.catchUpLogFaults) {
		return nil
	}
	switch s.random.IntN(3) {
	case 0:
		data[s.random.IntN(len(data))] ^= 1
	case 1:
		delete(d.files, id)
	default:
		d.files[id] = data[:len(data)/2]
		return errCatchUpLogFault
	}
	return nil
}

func (d *catchUpLogDisk) ReadAt(id uint64, data []byte, offset int64) error {
	d.reads++
	if int(offset)+len(data) > len(d.files[id]) {
		return errCatchUpLogFault
	}
	copy(data, d.files[id][offset:])
	return nil
}

func (d *catchUpLogDisk) Remove(id uint64) error {
	delete(d.files, id)
	return nil
}

func (p *process) updateCatchUpLogSpace() {
	spare := int64(math.MaxInt32)
	if p.diskFull {
		spare = -spare
	}
	p.engine.Replication.CatchUpLog().SetSpace(p.sim.catchUpLogBytes, spare)
	if p.diskFull && p.engine.Replication.CatchUpLog().Bytes() > 0 {
		p.sim.failf("%s keeps a catch-up log on a full disk", p.id)
	}
}

func (p *process) startCatchUpWork(effects *engine.Effects) {
	s := p.sim
	if size := p.engine.Replication.CatchUpLog().Bytes(); size > s.catchUpLogBytes {
		s.failf("the catch-up log of %s has %d bytes, which exceeds its budget", p.id, size)
	}
	for _, task := range effects.CatchUpTasks {
		p.afterDisk(max(p.writesStuck, p.catchUpLog.stuck), s.delay(100*us, 100*ms), func() {
			err := task.Run(&p.catchUpLog, rottenReader{p.store.current(), p})
			s.story.tellCatchUpLog(p)
			p.after(s.delay(20*us, 10*ms), func() { task.Finish(err) })
		})
	}
}

func (s *simulation) catchUpLogsAreEmpty() bool {
	for _, m := range s.machines {
		if m.process.engine.Replication.CatchUpLog().Bytes() > 0 || len(m.process.catchUpLog.files) > 0 {
			return false
		}
	}
	return true
}

func nodesWithCatchUpLog() options {
	o := threeNodes()
	o.retainBytes = 2 << 10
	o.catchUpLogBytes = 16 << 20
	return o
}

// writeTimes writes one key repeatedly.
func (s *simulation) writeTimes(count int) {
	s.run(func(c *client) {
		for range count {
			c.set(s.plainKey(0), 0)
		}
	})
}

func TestCatchUpLog_ReturningReplica(t *testing.T) {
	tests := map[string]struct {
		absent, writes int
		before, after  func(*simulation)
		wantSnapshots  int
	}{
		"follower":       {absent: 2, writes: 100},
		"former primary": {absent: 0, writes: 100},
		"the primary role moves": {absent: 2, writes: 100, after: func(s *simulation) {
			s.transferRole(s.topology.Partitions[0], "n1")
			s.await("the move", time.Second, func() bool { return s.topology.Partitions[0].Primary == "n1" })
		}},
		"the backlog exceeds the data": {absent: 2, writes: 1500, wantSnapshots: 1},
		"damaged files": {
			absent: 2, writes: 100, wantSnapshots: 1, before: func(s *simulation) { s.catchUpLogFaults = 1 },
		},
		"the disk fills up": {absent: 2, writes: 100, wantSnapshots: 1, after: func(s *simulation) {
			s.machines[0].process.engine.Replication.CatchUpLog().SetSpace(s.catchUpLogBytes, 0)
		}},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			scenario(t, nodesWithCatchUpLog(), func(s *simulation) {
				s.keepRoles = true
				load := s.startLoad(s.plainKey(1))
				s.writeTimes(50)
				if writes := s.machines[0].process.catchUpLog.writes; writes > 0 {
					s.failf("a healthy node has written %d files", writes)
				}
				if test.before != nil {
					test.before(s)
				}
				load.stopped = true
				s.crashAndFail(s.machines[test.absent])
				s.writeTimes(test.writes)
				if test.after != nil {
					test.after(s)
				}
				s.machines[test.absent].boot()
				s.await("the replica to catch up", 5*time.Second, s.isHealthy)
				if s.snapshots != test.wantSnapshots {
					s.failf("%d snapshots were sent, want %d", s.snapshots, test.wantSnapshots)
				}
			})
		})
	}
}

func TestCatchUpLog_StuckDiskHoldsLimitedMemory(t *testing.T) {
	o := nodesWithCatchUpLog()
	o.segmentBytes = 16 << 10
	scenario(t, o, func(s *simulation) {
		primary := s.machines[0].process
		primary.catchUpLog.stuck = s.now + 2*time.Second
		s.crashAndFail(s.machines[2])
		s.writeTimes(400)
		if size := primary.engine.Replication.CatchUpLog().Bytes(); primary.catchUpLog.writes > 0 || size > 20<<10 {
			s.failf("the catch-up log has %d bytes after %d writes to disk", size, primary.catchUpLog.writes)
		}
		s.machines[2].boot()
	})
}

func TestCatchUp_EpochMarksRespectBackpressure(t *testing.T) {
	o := threeNodes()
	o.segmentBytes = 4 << 10
	scenario(t, o, func(s *simulation) {
		s.keepRoles = true
		learner := s.machines[2]
		s.crashAndFail(learner)
		for i := range 80 {
			to := s.machines[1-i%2].id
			s.transferRole(s.topology.Partitions[0], to)
			s.await("the move", time.Second, func() bool { return s.topology.Partitions[0].Serving() == to })
			s.run(func(c *client) { c.get(s.plainKey(0)) })
		}
		learner.writesStuck = s.now + 11*time.Second
		learner.boot()
		s.runFor(10 * time.Second)
		s.checkMemory(learner.process)
	})
}
