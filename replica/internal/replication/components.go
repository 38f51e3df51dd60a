package replication

import (
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/repair"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/rounds"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

func (n *Node) newLagMonitor() *lag.Monitor {
	config := lag.Config{
		NodeID: n.config.NodeID, SlowThreshold: n.config.SlowThreshold, WindowBytes: n.config.MaxBatchBytes(),
	}
	return lag.NewMonitor(config, lag.Env{
		Clock:         n.clock,
		IsCongested:   func(node string) bool { return n.copies.Link(node).IsCongested() },
		MayJoin:       n.config.MayJoin,
		ScheduleCheck: func() { n.effects.CheckLag = true },
		Request:       n.request,
		Evicted: func(partition int, node string) {
			n.notify(Notice{Kind: NoticeEvicted, Partition: partition, Node: node})
		},
		ImpairmentChanged: func() { n.effects.StateChanged = true },
	})
}

func (n *Node) newCatchUpLog() *catchup.Log {
	config := catchup.Config{
		Volatile: n.config.Volatile, PieceBytes: n.config.QuantumBytes(), WindowBytes: n.config.MaxBatchBytes(),
		MaxUnwrittenBytes: int64(max(n.config.RetainBytes, n.config.SegmentBytes)),
	}
	return catchup.NewLog(config, catchup.Env{
		Clock:      n.clock,
		StartTask:  func(task catchup.Task) { n.effects.CatchUpTasks = append(n.effects.CatchUpTasks, task) },
		PieceReady: func(node string) { n.wakePeer(n.peer(node)) },
		CanSendSnapshot: func(index int) bool {
			p := n.partitions[index]
			return p.primary.open && !p.repair.NeedsRepair()
		},
		SnapshotPreferred: func(index int) { n.partitions[index].ScheduleWork() },
	})
}

func (n *Node) newRepairer() *repair.Repairer {
	return repair.New(repair.Config{NodeID: n.config.NodeID, PieceBytes: n.config.QuantumBytes()}, repair.Env{
		Cluster: n,
		Clock:   n.clock,
		SendRequest: func(index int, node string, wanted format.SpanSet) {
			n.sendRepairMessage(node, repairMessage{index, messageCopyRequest, wanted.AppendTo(nil)})
		},
		SendPiece: func(index int, node string, piece *repair.Piece) {
			n.sendRepairMessage(node, repairMessage{index, messageCopy, piece.AppendTo(nil)})
		},
		StartRead: func(read *repair.Read) { n.StartLookup(read) },
		StartPatch: func(patch *repair.Patch) {
			if index, ok := patch.Partition(); ok {
				n.partitions[index].applying = true
			}
			n.effects.Patch = patch
		},
		StartVerification: func(span kv.Span) { n.effects.Verifications = append(n.effects.Verifications, span) },
		DropSpan:          n.dropSpan,
		DamageChanged:     func() { n.effects.StateChanged = true },
	})
}

func (n *Node) newComparer() *compare.Comparer {
	return compare.New(n.config.NodeID, compare.Env{
		Clock:    n.clock,
		Topology: n.Topology,
		Layout:   n.Layout,
		Pace: func(index int, node string) (bool, uptime.Time) {
			timing := n.partitions[index].primary.follower(node).lag
			return timing.IsTimed(), timing.ProgressAt()
		},
		MessageReady:  func(index int, node string) { n.partitions[index].scheduleMessage(node) },
		ApplyNeeded:   func(index int) { n.partitions[index].scheduleApply() },
		StartChecksum: func(c *compare.Checksum) { n.effects.Checksums = append(n.effects.Checksums, c) },
		Outvoted:      n.repairs.ReportDiverged,
		Done:          func(c *compare.Comparison) { n.effects.Compared = append(n.effects.Compared, c) },
	})
}

func (n *Node) newRounds() *rounds.Scheduler {
	return rounds.New(rounds.Config{
		Clock: n.clock, BusyCallers: n.config.BusyCallers, MaxRoundBytes: n.config.QuantumBytes(),
		Released: func(index int) { n.partitions[index].ScheduleWork() },
	})
}
