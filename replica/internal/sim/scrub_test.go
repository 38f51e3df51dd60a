package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
)

// maxComparisonTime is the engine's timeout, plus the time for which a process can be paused.
const maxComparisonTime = 10*time.Second + faultPeriod + maxFault

func (p *process) startScrubWork(effects *engine.Effects) {
	s := p.sim
	for _, checksum := range effects.Checksums {
		checksum.Open(rottenReader{p.store.current(), p})
		run := func() {
			if err := checksum.Run(); err != nil {
				s.logf("%s has no checksum: %v", p.id, err)
			}
			p.engine.Replication.ChecksumDone(checksum)
		}
		if !s.hold(p, run) {
			p.afterDisk(p.readsStuck, s.delay(ms, 300*ms), run)
		}
	}
	for _, c := range effects.Compared {
		i := slices.Index(p.comparisons, c)
		if i < 0 {
			s.failf("%s completes a comparison twice", p.id)
		}
		p.comparisons = slices.Delete(p.comparisons, i, i+1)
		s.checkVerdict(c)
		c.Context.(func())()
	}
}

// checkVerdict verifies that only a divergence causes a mismatch, and that only its victim gets the blame.
func (s *simulation) checkVerdict(c *compare.Comparison) {
	s.logf("comparison of p%d from %x: verdict %d %v %s", c.Partition, c.From, c.Verdict, c.Outvoted, c.Reason)
	s.verdicts[c.Verdict]++
	hasDiverged := func(m *machine) bool { return m.diverged }
	if c.Verdict == compare.VerdictNoMajority && !slices.ContainsFunc(s.machines, hasDiverged) {
		s.failf("the replicas of p%d have a false mismatch", c.Partition)
	}
	for _, node := range c.Outvoted {
		if !s.machine(node).diverged {
			s.failf("the correct replica of p%d on %s is outvoted", c.Partition, node)
		}
	}
}

// keepComparing compares the next range of a random partition at about every multiple of the period.
func (s *simulation) keepComparing(period time.Duration) {
	cursors := make(map[int][]byte)
	var next func()
	next = func() {
		if s.stopping {
			return
		}
		s.after(period-s.now%period+s.between(0, 2*ms), next)
		assignment := pick(s, s.topology.Partitions...)
		if assignment.Primary == "" || s.machine(assignment.Primary).process == nil {
			return
		}
		c := &compare.Comparison{Partition: assignment.Index, From: cursors[assignment.Index], MaxBytes: 1}
		if !slices.ContainsFunc(s.machines, func(m *machine) bool { return m.diverged }) {
			c.MaxBytes = pick(s, 500, 1<<20)
		}
		c.Context = func() {
			if c.Verdict == compare.VerdictEqual || c.Verdict == compare.VerdictNoMajority {
				cursors[c.Partition] = c.Next
			}
		}
		s.machine(assignment.Primary).process.compare(c)
	}
	next()
}

func (p *process) compare(c *compare.Comparison) {
	p.after(0, func() {
		p.comparisons = append(p.comparisons, c)
		p.engine.Replication.Compare(c)
		p.after(maxComparisonTime, func() {
			if slices.Contains(p.comparisons, c) {
				p.sim.failf("%s never completes a comparison of p%d", p.id, c.Partition)
			}
		})
	})
}

// A divergence changes a stored record silently.
type divergence func(w *writer, record *item)

func changeValue(w *writer, record *item) { w.Set(record.key, append(slices.Clone(record.value), 'x')) }
func loseRecord(w *writer, record *item)  { w.Delete(record.key) }
func addRecord(w *writer, record *item)   { w.Set(append(slices.Clone(record.key), 'x'), record.value) }

func (m *machine) records() image {
	return slices.DeleteFunc(slices.Clone(m.store.current()), func(it *item) bool { return it.key[2] != kindData })
}

func (m *machine) divergeSilently(change divergence, record *item) {
	m.diverged = true
	m.store.flush(m.store.written())
	w := writer{slices.Clone(m.store.current())}
	change(&w, record)
	m.store.images[0] = w.image
}

// awaitEqualPass waits until enough comparisons in a row have found no difference to cover all records.
func (s *simulation) awaitEqualPass() {
	start := s.verdicts
	s.await("a pass without a difference", 30*time.Second, func() bool {
		if s.verdicts[compare.VerdictOutvoted] != start[compare.VerdictOutvoted] {
			start = s.verdicts
		}
		return s.verdicts[compare.VerdictEqual]-start[compare.VerdictEqual] > 3*s.plainKeys
	})
}

func TestComparison_AlwaysHasAVerdictUnderWrites(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.storePlainKeys()
		for i := range 6 {
			s.startLoad(s.plainKey(i))
		}
		s.keepComparing(15 * ms)
		s.awaitEqualPass()
		s.stopping = true
		if s.verdicts[compare.VerdictNone] > 0 {
			s.failf("some comparisons have no verdict: %v", s.verdicts)
		}
	})
}

// The end of each history verifies that all replicas have the committed data.
func TestHistories_RepairSilentDivergence(t *testing.T) {
	runHistories(t, *seedsFlag/5, func(s *simulation) {
		o := threeNodes()
		o.nodes = pick(s, 3, 3, 5)
		o.replicationFactor = o.nodes
		s.start(o)
		s.storePlainKeys()
		records := s.machines[0].records()
		victim := s.random.IntN(len(records))
		change := pick[divergence](s, changeValue, loseRecord, addRecord)
		for _, i := range s.random.Perm(o.nodes)[:o.nodes/2] {
			s.machines[i].divergeSilently(change, records[victim])
		}
		s.startLoad(s.keyOf(records[(victim+1)%len(records)].key))
		s.keepComparing(10 * ms)
		s.after(s.between(0, 100*ms), func() { s.transferRole(s.topology.Partitions[0], pick(s, s.machines...).id) })
		s.awaitEqualPass()
		s.stopping = true
		s.heal()
		s.finish()
	})
}

func TestDivergenceInDifferentRangesOfAllReplicas_IsRepaired(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.storePlainKeys()
		for i, m := range s.machines {
			m.divergeSilently(changeValue, m.records()[2*i])
		}
		s.keepComparing(10 * ms)
		s.awaitEqualPass()
	})
}

func TestDivergenceWithoutMajority_DiscardsNothing(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.storePlainKeys()
		record := s.machines[0].records()[3]
		s.machines[0].divergeSilently(changeValue, record)
		s.machines[1].divergeSilently(loseRecord, record)
		version := s.topology.Version
		s.keepComparing(10 * ms)
		s.await("three passes", time.Second, func() bool { return s.verdicts[compare.VerdictNoMajority] >= 3 })
		if s.verdicts[compare.VerdictOutvoted] > 0 || s.topology.Version != version {
			s.failf("a replica was declared wrong: %v", s.verdicts)
		}
		s.checkReplica(s.machines[2], 0)

		// One more correct copy makes a majority.
		s.machines[1].divergeSilently(func(w *writer, r *item) { w.Set(r.key, r.value) }, record)
		s.awaitEqualPass()
	})
}
