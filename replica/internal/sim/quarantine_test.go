package sim

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

func TestHistories_KeepAllGuaranteesWithQuarantine(t *testing.T) {
	// Fewer histories may miss one of the rare events.
	const enoughHistories = 25
	histories := *seedsFlag / 4
	total := make(map[holeEvent]int)
	runHistories(t, histories, func(s *simulation) {
		s.withCheckpoints = true
		s.holeEvents = total
		var strike func()
		strike = func() {
			s.after(s.between(0, 600*ms), strike)
			switch {
			case s.stopping:
				s.endHopelessRot()
			case len(s.clients) == 0:
			case s.chance(0.2):
				// The machine may have no replica of the partition, and must then drop the hole.
				m := pick(s, s.machines...)
				m.addRot(s.span(s.random.IntN(len(s.histories)), len(s.histories)))
				m.compact()
				m.quarantineBlockers()
			case s.chance(0.05):
				// No replica can repair these keys, so snapshots have to omit them.
				span := kv.Span{Start: []byte{0, 0, kindData}, End: []byte{0, 1, kindData}}
				for _, m := range s.machines {
					m.addRot(span)
				}
			default:
				s.rotSSTable(pick(s, s.machines...), s.between(0, time.Second)>>s.random.IntN(4))
			}
		}
		s.after(0, strike)
		s.randomHistory()
	})
	for _, event := range holeEvents {
		t.Logf("%5d times: %s", total[event], event)
		if total[event] == 0 && histories >= enoughHistories && *seedFlag == 0 {
			t.Errorf("in none of %d histories has this happened: %s", histories, event)
		}
	}
}

// To clear the damage of a partition that it does not have, a node would have to quarantine the rest of that damage.
func TestTemporaryDamageNextToAnUnassignedPartition_CostsNoKey(t *testing.T) {
	o := threeNodes()
	o.partitions = 3
	o.replicationFactor = 1
	scenario(t, o, func(s *simulation) {
		s.storePlainKeys()
		m := s.machine(s.topology.Partitions[0].Primary)
		m.addRot(kv.Span{Start: s.span(0, 3).Start, End: s.span(1, 3).End})
		m.compact()
		s.runFor(2 * time.Second)
		m.endReadErrors(allKeys)
		for key := range s.plainKeys {
			s.requireRead(key, protocol.StatusOK)
		}
	})
}

func TestHoleInTheOnlyReplica_OutlastsRestartsAndKeepsLaterWrites(t *testing.T) {
	o := threeNodes()
	o.replicationFactor = 1
	scenario(t, o, func(s *simulation) {
		s.storePlainKeys()
		m := s.machines[0]
		m.process.saveCheckpoint() // Recovery would otherwise write the keys again.
		m.addRot(s.span(0, 1))
		// Key 1 is in a newer sstable than the damage.
		delete(m.rot[0].lost, m.storedItem(1))
		m.compact()
		m.quarantineBlockers()
		m.endReadErrors(allKeys)
		s.restartAll()
		s.requireRead(0, protocol.StatusDamaged)
		s.requireRead(1, protocol.StatusOK)

		s.discardDamaged(s.topology.Partitions[0])
		s.await("the end of the damage", 5*time.Second, s.isHealthy)
	})
}
