package sim

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func TestHistories_KeepAllGuaranteesWithBitRot(t *testing.T) {
	runHistories(t, *seedsFlag/4, func(s *simulation) {
		s.withCheckpoints = true
		var strike func()
		strike = func() {
			s.after(s.between(0, 600*ms), strike)
			if s.stopping {
				s.endHopelessRot()
			} else if len(s.clients) > 0 {
				s.rotBucket(pick(s, s.machines...), s.between(0, time.Second))
				if s.acceptLoss {
					s.discardDamaged(pick(s, s.topology.Partitions...))
				}
			}
		}
		s.after(0, strike)
		s.randomHistory()
	})
}

// storePlainKeys writes all plain keys, and makes them durable in storage.
func (s *simulation) storePlainKeys() {
	s.withCheckpoints = true
	for _, m := range s.machines {
		m.process.saveCheckpoint()
	}
	s.run(func(c *client) {
		for i := range s.plainKeys {
			s.requireStatus("a write", c.set(s.plainKey(i), protocol.NoTTL), protocol.StatusOK)
		}
	})
	s.await("the replicas to converge", time.Second, s.hasConverged)
	for _, m := range s.machines {
		m.store.flush(m.store.written())
	}
}

// storedItem returns the record of a plain key.
func (m *machine) storedItem(plainKey int) *item {
	stored := m.store.current()
	return stored[slices.IndexFunc(stored, func(it *item) bool {
		return it.key[2] == kindData && m.sim.keyOf(it.key) == m.sim.plainKey(plainKey)
	})]
}

func (m *machine) rotKey(plainKey int) { m.addRot(spanOfKey(m.storedItem(plainKey).key)) }

func (s *simulation) requireRead(plainKey int, want protocol.Status) {
	s.run(func(c *client) {
		c.tries = 400
		s.requireStatus(fmt.Sprint("a read of key ", plainKey), c.get(s.plainKey(plainKey)), want)
	})
}

func (s *simulation) awaitFlag(m *machine) {
	s.await("the report of "+m.id, time.Second, func() bool { return s.topology.Node(m.id).DamageFound > 0 })
}

func (s *simulation) restartAll() {
	for _, m := range s.machines {
		s.restart(m, 10*ms)
	}
	s.runFor(time.Second)
}

func TestDamagedReplica_IsRepairedWithoutFailedCalls(t *testing.T) {
	for victim := range 2 {
		scenario(t, threeNodes(), func(s *simulation) {
			s.storePlainKeys()
			s.startLoad(s.plainKey(0))
			m := s.machines[victim]
			m.addRot(kv.Span{End: spanOfKey(m.store.current()[len(m.store.current())-1].key).End})
			m.compact()
			s.requireRead(1, protocol.StatusOK)
			s.awaitFlag(m)
			s.await("the repair", time.Second, s.isHealthy)
		})
	}
}

func TestDamageInDifferentPlacesOfAllReplicas_IsRepaired(t *testing.T) {
	for _, interval := range []time.Duration{0, 60 * ms} {
		o := threeNodes()
		o.segmentBytes = 4 << 10
		scenario(t, o, func(s *simulation) {
			s.storePlainKeys()
			// Each key has only one intact copy.
			for i, m := range s.machines {
				m.rotKey(i)
				m.rotKey((i + 1) % 3)
				s.startLoad(s.plainKey(i))
				s.after(time.Duration(3-i)*interval, m.compact)
			}
			for i := range 3 {
				s.requireRead(i, protocol.StatusOK)
			}
			s.await("the repair", 2*time.Second, s.isHealthy)
		})
	}
}

func TestKeyLostOnAllReplicas_FailsAloneAndStaysReported(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		o := threeNodes()
		o.replicationFactor = replicas
		scenario(t, o, func(s *simulation) {
			s.storePlainKeys()
			for _, m := range s.machines[:replicas] {
				m.rotKey(0)
			}
			s.requireRead(0, protocol.StatusDamaged)
			s.awaitFlag(s.machines[0])
			s.restartAll()
			if slices.ContainsFunc(s.topology.Nodes, func(n *topology.Node) bool { return n.DamageRepaired > 0 }) {
				s.failf("a restart has cleared a flag")
			}
			s.requireRead(0, protocol.StatusDamaged)
			s.requireRead(1, protocol.StatusOK)
			s.requireFast(s.startLoad(s.plainKey(1)), time.Second, 10*ms)
			s.machines[replicas-1].clearRot(allKeys)
		})
	}
}

func TestDamageOfAPartitionWithoutLocalReplica_IsCleared(t *testing.T) {
	o := threeNodes()
	o.replicationFactor = 2
	scenario(t, o, func(s *simulation) {
		s.machines[2].addRot(s.span(0, 1))
		s.machines[2].compact()
		s.requireUnchanged(time.Second)
	})
}

func TestRestartDuringTheDropOfADamagedState_FinishesTheDrop(t *testing.T) {
	o := threeNodes()
	o.replicationFactor = 2
	scenario(t, o, func(s *simulation) {
		s.storePlainKeys()
		m := s.machines[2]
		m.writesStuck = s.now + time.Second
		m.addRot(s.span(0, 1))
		m.compact()
		for range 2 {
			s.runFor(300 * ms)
			s.restart(m, ms)
		}
		s.await("the drop", 2*time.Second, func() bool { return !m.hasRot(allKeys) })
	})
}

func TestLostAppliedState_IsRepaired(t *testing.T) {
	for variant := range 16 {
		o := threeNodes()
		o.replicationFactor = 2 + variant&1
		o.minInSync = 2
		if variant&2 != 0 {
			o.segmentBytes = 4 << 10
			o.retainBytes = 256
		}
		t.Run(fmt.Sprint(variant), func(t *testing.T) {
			scenario(t, o, func(s *simulation) {
				s.storePlainKeys()
				m := s.machines[variant>>2&1]
				m.addRot(spanOfKey(m.store.current()[0].key))
				if variant&8 != 0 {
					s.restartAll()
				} else {
					s.restart(m, ms)
				}
				s.startLoad(s.plainKey(0))
				s.requireRead(1, protocol.StatusOK)
				s.await("the repair", 2*time.Second, s.isHealthy)
			})
		})
	}
}

func TestLostAppliedStateOfTheOnlyReplica_KeepsTheOtherKeys(t *testing.T) {
	o := threeNodes()
	o.replicationFactor = 1
	scenario(t, o, func(s *simulation) {
		s.storePlainKeys()
		m := s.machines[0]
		stored := m.store.current()
		m.addRot(spanOfKey(stored[0].key))
		m.addRot(spanOfKey(stored[len(stored)-1].key)) // the layout
		s.restartAll()
		s.requireRead(0, protocol.StatusOK)
		m.clearRot(spanOfKey(stored[0].key))
	})
}

func TestDivergedReplica_NeitherServesNorSpreadsWrongData(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.storePlainKeys()
		m := s.machines[0]
		m.diverged = true
		record := m.storedItem(1)
		record.value = bytes.Replace(record.value, []byte("value"), []byte("wrong"), 1)
		s.machines[1].rotKey(1)
		s.machines[1].compact()
		m.process.input(func() { m.process.engine.Replication.Repairs().ReportDiverged(spanOfKey(record.key)) })
		s.requireRead(1, protocol.StatusOK)
		s.awaitFlag(m)
	})
}

func (s *simulation) discardDamaged(p *topology.Partition) {
	s.commit(fsm.PromoteReplica{Partition: p.Index, Node: p.Primary, DiscardDamaged: true})
}

func TestLostKeyOfTheOnlyCurrentReplica_StopsNoWrites(t *testing.T) {
	o := threeNodes()
	o.retainBytes = 256
	o.minInSync = 2
	scenario(t, o, func(s *simulation) {
		s.storePlainKeys()
		primary := s.machines[0]
		primary.rotKey(0)
		primary.addRot(spanOfKey(primary.store.current()[0].key)) // the applied state
		for _, m := range s.machines[1:] {
			m.crash()
			m.wipe()
			s.after(300*ms, m.boot)
		}
		s.awaitFlag(primary)
		s.machines[2].process.commandAt = s.now + 2*time.Second // Its report of the damage is late.
		s.await("the copies", 5*time.Second, func() bool {
			if !s.topology.Partitions[0].NoIntactReplica() {
				s.failf("an incomplete copy counts as intact")
			}
			return s.topology.Partitions[0].InSync() == 3
		})
		s.requireFast(s.startLoad(s.plainKey(1)), time.Second, 10*ms)
		s.restart(primary, 300*ms)
		s.requireRead(0, protocol.StatusDamaged)
		s.requireRead(2, protocol.StatusOK)

		snapshots := s.snapshots
		s.discardDamaged(s.topology.Partitions[0])
		s.await("the end of the damage", 5*time.Second, s.isHealthy)
		if s.snapshots < snapshots+2 {
			s.failf("a replica has kept its data from before the loss")
		}
	})
}

func TestRepair_FinishesUnderLoadWithAShortLog(t *testing.T) {
	o := threeNodes()
	o.retainBytes = 256
	scenario(t, o, func(s *simulation) {
		s.storePlainKeys()
		for range 4 {
			s.startLoad(s.plainKey(0))
		}
		s.runFor(50 * ms)
		for i, m := range s.machines {
			m.rotKey(1 + min(i, 1))
			m.compact()
			m.copyDelay = 30 * ms
		}
		s.requireRead(1, protocol.StatusOK)
		s.requireRead(2, protocol.StatusOK)
		s.await("the repair", time.Second, s.isHealthy)
	})
}
