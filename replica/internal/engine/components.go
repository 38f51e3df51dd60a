package engine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replication/catchup"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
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
			return p.primary.open && !e.needsRepair(p)
		},
		SnapshotPreferred: func(index int) { e.scheduleWork(e.partitions[index]) },
	})
}
