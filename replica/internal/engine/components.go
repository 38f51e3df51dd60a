package engine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/compare"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/repair"
	"github.com/skshohagmiah/clusterkit/replica/internal/uptime"
)

func (e *Engine) newLagMonitor() *lag.Monitor {
	config := lag.Config{
		NodeID: e.config.NodeID, SlowThreshold: e.config.SlowThreshold, WindowBytes: e.config.maxBatchBytes(),
	}
	return lag.NewMonitor(config, lag.Env{
		Clock:         e.clock,
		IsCongested:   func(node string) bool { return e.copies.Link(node).IsCongested() },
		ScheduleCheck: func() { e.effects.CheckLag = true },
		Request: func(change lag.MembershipChange) {
			e.effects.Memberships = append(e.effects.Memberships, change)
		},
		ProbationStarted: func(partition int, node string, duration time.Duration) {
			e.notify(Notice{Kind: NoticeQuarantined, Partition: partition, Node: node, Duration: duration})
		},
		ImpairmentChanged: func() { e.effects.StateChanged = true },
	})
}

func (e *Engine) newCatchUpLog() *catchup.Log {
	config := catchup.Config{
		Volatile: e.config.Volatile, PieceBytes: e.config.quantumBytes(), WindowBytes: e.config.maxBatchBytes(),
		MaxUnwrittenBytes: int64(max(e.config.RetainBytes, e.config.SegmentBytes)),
	}
	return catchup.NewLog(config, catchup.Env{
		Clock:      e.clock,
		StartTask:  func(task catchup.Task) { e.effects.CatchUpTasks = append(e.effects.CatchUpTasks, task) },
		PieceReady: func(node string) { e.wakePeer(e.peer(node)) },
		CanSendSnapshot: func(index int) bool {
			p := e.partitions[index]
			return p.primary.open && !p.repair.NeedsRepair()
		},
		SnapshotPreferred: func(index int) { e.scheduleWork(e.partitions[index]) },
	})
}

func (e *Engine) newRepairer() *repair.Repairer {
	return repair.New(repair.Config{NodeID: e.config.NodeID, PieceBytes: e.config.quantumBytes()}, repair.Env{
		Cluster: e,
		Clock:   e.clock,
		SendRequest: func(index int, node string, wanted format.SpanSet) {
			e.sendRepairMessage(node, repairMessage{index, messageCopyRequest, wanted.AppendTo(nil)})
		},
		SendPiece: func(index int, node string, piece *repair.Piece) {
			e.sendRepairMessage(node, repairMessage{index, messageCopy, piece.AppendTo(nil)})
		},
		StartRead: func(read *repair.Read) { e.StartLookup(read) },
		StartPatch: func(patch *repair.Patch) {
			if index, ok := patch.Partition(); ok {
				e.partitions[index].applying = true
			}
			e.effects.Patch = patch
		},
		StartVerification: func(span kv.Span) { e.effects.Verifications = append(e.effects.Verifications, span) },
		DropSpan:          e.dropSpan,
		DamageChanged:     func() { e.effects.StateChanged = true },
	})
}

func (e *Engine) newComparer() *compare.Comparer {
	return compare.New(e.config.NodeID, compare.Env{
		Clock:    e.clock,
		Topology: e.Topology,
		Layout:   e.Layout,
		Pace: func(index int, node string) (bool, uptime.Time) {
			timing := e.partitions[index].primary.member(node).lag
			return timing.IsTimed(), timing.ProgressAt()
		},
		MessageReady:  func(index int, node string) { e.scheduleMessage(e.partitions[index], node) },
		ApplyNeeded:   func(index int) { e.scheduleApply(e.partitions[index]) },
		StartChecksum: func(c *compare.Checksum) { e.effects.Checksums = append(e.effects.Checksums, c) },
		Outvoted:      e.repairs.ReportDiverged,
		Done:          func(c *compare.Comparison) { e.effects.Compared = append(e.effects.Compared, c) },
	})
}
