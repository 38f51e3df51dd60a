package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// writeCost describes the writes of a period.
type writeCost struct {
	writes, syncs int
	mean, longest time.Duration
}

// writeLoad is a cluster with callers that write random keys without a pause.
type writeLoad struct {
	options
	callers int
	// prepare is optional. It returns the keys of the callers.
	prepare func(*simulation) []int
}

func newWriteLoad(nodes, callers int) writeLoad {
	o := threeNodes()
	o.nodes = nodes
	o.partitions = 2 * nodes
	o.plainKeys = 64
	o.segmentBytes = 32 << 20
	return writeLoad{options: o, callers: callers}
}

func (s *simulation) startWriters(callers int, keys []int) *load {
	l := &load{}
	for range callers {
		s.spawn(func(c *client) {
			for !c.stopping {
				started := c.now
				if c.set(pick(s, keys...), protocol.NoTTL).Status == protocol.StatusOK {
					l.latencies = append(l.latencies, c.now-started)
				}
			}
		})
	}
	return l
}

// keysWhere returns the plain keys of the partitions that match.
func (s *simulation) keysWhere(match func(partition int) bool) (keys []int) {
	for i := range s.plainKeys {
		if key := s.plainKey(i); match(s.partitionOf(key, s.partitions)) {
			keys = append(keys, key)
		}
	}
	return keys
}

func (w writeLoad) measure(t *testing.T) (cost writeCost) {
	t.Helper()
	_, err := simulate(1, nil, func(s *simulation) {
		s.start(w.options)
		keys := s.keysWhere(func(int) bool { return true })
		if w.prepare != nil {
			keys = w.prepare(s)
		}
		l := s.startWriters(w.callers, keys)
		s.runFor(warmup)
		l.latencies = nil
		s.logWrites = 0
		s.runFor(200 * ms)
		cost = writeCost{writes: len(l.latencies), syncs: s.logWrites}
		for _, latency := range l.latencies {
			cost.mean += latency / time.Duration(cost.writes)
			cost.longest = max(cost.longest, latency)
		}
	})
	if err != nil || cost.writes == 0 {
		t.Fatalf("%d writes succeed; error: %v", cost.writes, err)
	}
	return cost
}

// warmup is the time before a writeLoad is measured.
const warmup = 50 * ms

// compare measures the load with and without group commit.
func (w writeLoad) compare(t *testing.T) (with, without writeCost) {
	t.Helper()
	with = w.measure(t)
	w.busyCallers = 1 << 30
	without = w.measure(t)
	t.Logf("with group commit: %v; without: %v", with, without)
	return with, without
}

func (c writeCost) String() string {
	return fmt.Sprintf("%d writes, %d syncs, mean %v, longest %v", c.writes, c.syncs, c.mean, c.longest)
}

func TestGroupCommit_SharesSyncs(t *testing.T) {
	with, without := newWriteLoad(3, 64).compare(t)
	if 2*with.syncs*without.writes > without.syncs*with.writes {
		t.Error("group commit does not halve the syncs per write")
	}
	if with.longest > without.longest+7*ms {
		t.Error("a write waits for longer than the limits of a round and of a log write")
	}
}

func TestGroupCommit_CostsNothingWhereItCannotGain(t *testing.T) {
	onePrimary := newWriteLoad(3, 8)
	onePrimary.partitions = 1
	distant := newWriteLoad(3, 64)
	distant.latency = 10 * ms
	idle := newWriteLoad(3, 64)
	idle.idleCPU = 0.5
	primaryOnly := newWriteLoad(3, 64)
	primaryOnly.prepare = func(s *simulation) []int {
		return []int{s.keyIndexes[protocol.Key{Table: primaryOnlyTable, Name: "k0"}]}
	}
	for name, w := range map[string]writeLoad{
		"one caller": newWriteLoad(3, 1), "eight callers": newWriteLoad(3, 8), "spare CPU time": idle,
		"eight callers of one primary": onePrimary, "distant nodes": distant, "primary-only writes": primaryOnly,
	} {
		t.Run(name, func(t *testing.T) {
			if with, without := w.compare(t); with != without {
				t.Error("group commit changes the history")
			}
		})
	}
}

func TestGroupCommit_SlowNodeDelaysOnlyItsPartitions(t *testing.T) {
	measure := func(t *testing.T, fault func(*machine)) writeCost {
		w := newWriteLoad(5, 64)
		w.prepare = func(s *simulation) []int {
			victim := s.machines[4]
			isOnVictim := func(partition int) bool { return s.topology.Partitions[partition].Replica(victim.id) != nil }
			s.startWriters(64, s.keysWhere(isOnVictim))
			s.after(warmup, func() { fault(victim) })
			return s.keysWhere(func(partition int) bool { return !isOnVictim(partition) })
		}
		return w.measure(t)
	}
	healthy := measure(t, func(*machine) {})
	faults := map[string]func(*machine){"stopped": func(m *machine) { m.pause(time.Second) }}
	for _, delay := range []time.Duration{ms, 3 * ms, 10 * ms} {
		faults[fmt.Sprint(delay, " per write")] = func(m *machine) { m.logDelay = constant(delay) }
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			if cost := measure(t, fault); cost.mean > healthy.mean*11/10 {
				t.Errorf("the other partitions have %v; without the fault they have %v", cost, healthy)
			}
		})
	}
}

// writeInBursts adds the overlapping writes that start group commit to the bursts of a random history.
func (c *client) writeInBursts(pause time.Duration) {
	for !c.stopping {
		c.sleep(pause - c.now%pause)
		for range 3 {
			c.set(c.plainKey(c.random.IntN(c.plainKeys)), protocol.NoTTL)
		}
	}
}

func TestHistories_UseGroupCommit(t *testing.T) {
	const histories = 50
	used := 0
	for seed := range uint64(histories) {
		if s, _ := simulate(seed, nil, (*simulation).randomHistory); s.wakeups >= 50 {
			used++
		}
	}
	t.Logf("%d of %d histories use group commit", used, histories)
	if used < histories/5 {
		t.Errorf("group commit delays entries in only %d of %d histories", used, histories)
	}
}
