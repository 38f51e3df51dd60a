package service

import (
	"cmp"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
)

// AdjustForTests implements clustertest.tableControls.
func (s *Service) AdjustForTests(wallClockOffset func() time.Duration, build uint64) {
	s.testBuild = cmp.Or(s.testBuild, build)
	s.AdjustServer(server.AdjustForTests)
	s.AdjustServer(func(config *server.Config) { config.WallClockOffset = wallClockOffset })
}

// SetBuild makes a test's node count as running a certain binary. Call it before AdjustForTests.
func (s *Service) SetBuild(build uint64) { s.testBuild = build }

// SetUntestedPebble makes a test's node count as built with another pebble. Call it before Open.
func (s *Service) SetUntestedPebble(description string) { s.untestedPebble = description }

// SetReconcileQueueLimit replaces reconcile.MaxQueuedKeys, so that a test can fill the queue. Call it before Open.
func (s *Service) SetReconcileQueueLimit(keys int) { s.reconcileQueueLimit = keys }

// AdvanceClock implements clustertest.tableControls.
func (s *Service) AdvanceClock(partition int, d time.Duration) (committed func() bool, ok bool) {
	primary := s.Server()
	if primary == nil {
		return nil, false
	}
	var position replog.Position
	primary.Inspect(func(e *engine.Engine) { position, ok = e.Tables.AdvanceClock(partition, d) })
	return func() bool {
		var status engine.Status
		primary.Inspect(func(e *engine.Engine) { status = e.Status() })
		for _, p := range status.Partitions {
			if p.Index == partition {
				return p.Applied.Compare(position) >= 0
			}
		}
		return false
	}, ok
}
