package engine

import (
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
)

func (e *Engine) newLagMonitor() *lag.Monitor {
	config := lag.Config{
		NodeID: e.config.NodeID, SlowThreshold: e.config.SlowThreshold, WindowBytes: e.config.maxBatchBytes(),
	}
	return lag.NewMonitor(config, lag.Env{
		Clock:         e.clock,
		IsCongested:   func(node string) bool { return e.peer(node).isCongested(e.clock.Now()) },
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
