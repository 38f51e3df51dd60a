package sim

import (
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/topology"
)

// crashAndFail crashes machines, and marks them as down in one commit.
func (s *simulation) crashAndFail(machines ...*machine) {
	var command fsm.FailNodes
	for _, m := range machines {
		m.crash()
		if n := s.topology.Node(m.id); n != nil {
			command.Nodes = append(command.Nodes, fsm.FailNode{
				Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownSilence,
			})
		}
	}
	s.commit(command)
}

// provokeTransfer restarts all machines while the one with the newest application data lacks the table writes in
// flight. It returns the transfer of partition 0 as soon as that starts, or the zero value.
func (s *simulation) provokeTransfer(receiver *machine) (transfer fsm.TableTransfer) {
	s.newestStorage = receiver
	s.awaitsElection = true
	defer func() { s.awaitsElection = false }()
	receiver.logStuck = s.now + 30*ms
	s.runFor(30 * ms)
	s.crashAndFail(s.machines...)
	for _, m := range s.machines {
		m.boot()
	}
	for end := s.now + 200*ms; s.now < end && transfer.To == ""; {
		s.runFor(50 * us)
		transfer = fsm.PendingTableTransfer(s.topology, s.topology.Partitions[0])
	}
	return transfer
}

// loseTables restarts a machine of a cluster with one partition, as if from a backup that has no table data.
func (s *simulation) loseTables(m *machine) {
	s.crashAndFail(m)
	m.wipe()
	for position := range s.histories[0].disks {
		s.histories[0].disks[position] &^= 1 << m.index
	}
	m.boot()
}

func TestTransfer_WritesInFlightNeedNoSnapshot(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.runFor(100 * ms)

		transfer := s.provokeTransfer(s.machines[2])
		s.await("the cluster to heal", time.Second, s.isHealthy)

		if primary := s.topology.Partitions[0].Primary; transfer.To != "n2" || primary != "n2" || s.snapshots > 0 {
			s.failf("%+v elects %s after %d snapshots, want n2 and none", transfer, primary, s.snapshots)
		}
	})
}

func TestTransfer_OutlastsFaults(t *testing.T) {
	const outage = 3 * time.Second
	for name, fault := range map[string]func(s *simulation, from, to *machine){
		"the sender restarts":   func(s *simulation, from, _ *machine) { s.restart(from, outage) },
		"the receiver restarts": func(s *simulation, _, to *machine) { s.restart(to, outage) },
		"network partition":     func(_ *simulation, from, to *machine) { from.cut(to, outage) },
		"stuck disk":            func(s *simulation, _, to *machine) { to.writesStuck = s.now + outage },
	} {
		t.Run(name, func(t *testing.T) {
			scenario(t, threeNodes(), func(s *simulation) {
				s.keepRoles = true
				s.startLoad(s.plainKey(0))
				s.runFor(100 * ms)
				transfer := s.provokeTransfer(s.machines[2])
				s.loseTables(s.machines[2])

				fault(s, s.machine(transfer.From), s.machines[2])
				s.await("the cluster to heal", maxHealing, s.isHealthy)

				if primary := s.topology.Partitions[0].Primary; primary != "n2" || s.lossy {
					s.failf("the primary is %s, and lossy is %v; want n2 and false", primary, s.lossy)
				}
			})
		})
	}
}

// The sender has applied a write that is discarded if an operator promotes another replica.
func TestTransfer_RefusesStaleReadsWhileTheReceiverIsDown(t *testing.T) {
	scenario(t, threeNodes(), func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.runFor(100 * ms)
		sender := s.machine(s.provokeTransfer(s.machines[2]).From)
		sender.cut(s.machines[2], 3*time.Second)
		s.runFor(2500 * ms)
		s.restart(s.machines[2], time.Second)
		s.runFor(500 * ms)

		read := &engine.Operation{Request: protocol.Request{
			Op: protocol.OpGetStale, PartitionCount: 1, Keys: []protocol.Key{s.keys[s.plainKey(0)]},
		}}
		sender.process.engine.Submit(read)
		sender.process.engine.TakeEffects()

		s.requireStatus("the stale read", read.Response, protocol.StatusRedirect)
	})
}

func TestHistories_SurviveFaultsInTransfers(t *testing.T) {
	runHistories(t, *seedsFlag/5, (*simulation).transferHistory)
}

// transferHistory aims random faults at both ends of table transfers.
func (s *simulation) transferHistory() {
	o := threeNodes()
	o.partitions = pick(s, 1, 1, 2)
	o.segmentBytes = pick(s, 4<<10, 16<<10, 1<<20)
	o.retainBytes = pick(s, 512, 1<<20)
	s.start(o)
	s.jitter = pick(s, 0, 0.02, 0.1)
	s.aimedCrashes = pick(s, 0, 0.2)
	s.startLoad(s.keyIn(0))
	hot := s.random.Perm(s.dataKeys)[:6]
	for range 4 {
		s.spawn(func(c *client) { c.work(hot, 40*ms) })
	}
	for range 4 {
		s.runFor(s.between(0, time.Second))
		transfer := s.provokeTransfer(pick(s, s.machines...))
		if transfer.To == "" {
			continue
		}
		if len(s.histories) == 1 && s.chance(0.5) {
			s.loseTables(s.machine(transfer.To))
		}
		for range s.random.IntN(4) {
			s.runFor(s.between(0, 30*ms))
			victim := s.machine(pick(s, transfer.From, transfer.To))
			pick(s, s.faults()...)(victim, s.between(ms, maxFault)>>s.random.IntN(6))
		}
	}
	s.heal()
	s.finish()
}

// A disaster recovery raises the epoch, so the newest tables are from an earlier one.
func TestTransfer_AcceptsASnapshotOfAnEarlierEpoch(t *testing.T) {
	o := threeNodes()
	o.retainBytes = 512
	scenario(t, o, func(s *simulation) {
		s.startLoad(s.plainKey(0))
		s.runFor(time.Second)
		s.provokeTransfer(s.machines[2])
		s.loseTables(s.machines[2])
		s.crashAndFail(s.machines...)
		s.raftIndex++
		s.topology = fsm.Recover(s.topology, s.raftIndex, 0)

		for _, m := range s.machines {
			m.boot()
		}
		s.await("the cluster to heal", maxHealing, s.isHealthy)

		if s.snapshots == 0 || s.lossy {
			s.failf("%d snapshots were sent, and lossy is %v; want some and false", s.snapshots, s.lossy)
		}
	})
}
