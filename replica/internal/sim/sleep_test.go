package sim

import "testing"

// tickEngine ticks the engine, and checks that no partition sleeps through its work.
func (p *process) tickEngine() {
	node := p.engine.Replication
	if p.sim.keepsAwake {
		node.WakeAll()
	}
	p.engine.Tick()
	p.must(node.CheckSleep())
	p.must(p.engine.Tables.CheckSleep())

	// A visit asks for the lease, from which the oracle learns for how long the partition has served.
	awake := make(map[int]bool)
	for replica := range node.Awake {
		awake[replica.Index()] = true
	}
	for index := range node.Layout().Partitions {
		if node.IsOpen(index) && !awake[index] {
			p.sim.sleeps++
			if !p.hasLease(index, node.Topology().Partitions[index].Epoch) {
				p.sim.failf("p%d sleeps on %s without a lease", index, p.id)
			}
		}
	}
}

func (s *simulation) quietHistory() {
	s.isQuiet = true
	s.randomHistory()
}

// The digest has every packet and response with its time, so sleep cannot have delayed or changed any of them.
func TestHistories_AreTheSameWithoutSleep(t *testing.T) {
	sleeps := 0
	runHistories(t, *seedsFlag/5, func(s *simulation) {
		awake, err := simulate(s.seed, nil, func(s *simulation) {
			s.keepsAwake = true
			s.quietHistory()
		})
		s.quietHistory()
		if err != nil || s.digest != awake.digest {
			s.failf("the history has %d events, and %d without sleep: %v", s.scheduled, awake.scheduled, err)
		}
		sleeps += s.sleeps
	})
	if sleeps < 1000 {
		t.Errorf("primaries have slept through %d ticks, want at least 1,000", sleeps)
	}
}
