package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/repair"
)

// updateDamage tells the engine which spans storage cannot read. The caller holds the mutex.
func (s *Server) updateDamage() {
	var spans []kv.Span
	for _, damage := range s.storage.Damage() {
		spans = append(spans, damage.Span)
	}
	s.engine.Replication.Repairs().SetDamage(spans)
}

// verify reads a span from disk, so that storage finds its damage.
func (s *Server) verify(span kv.Span) {
	if !acquire(s.ctx, s.snapshotSlots) {
		return
	}
	defer func() { <-s.snapshotSlots }()
	if err := s.storage.Verify(s.ctx, span, nil); err != nil && !errors.Is(err, kv.ErrDamaged) {
		s.fail(fmt.Errorf("verify the table storage: %w", err))
		return
	}
	s.lock()
	defer s.unlock()
	s.updateDamage()
	s.engine.Replication.Repairs().Verified(span)
}

func (s *Server) patch(patch *repair.Patch) {
	err := s.installPatch(patch)
	if err != nil && s.ctx.Err() == nil {
		s.logger.Warn("replacing damaged table data failed", "error", err)
	}
	s.lock()
	defer s.unlock()
	s.engine.Replication.PatchDone(err == nil)
	s.updateDamage()
}

// discard applies a patch with Discard.
func (s *Server) discard(patch *repair.Patch) error {
	buckets := patch.Buckets()
	readable, err := s.storage.NewPartialIterator(s.ctx, buckets, []kv.Span{buckets})
	if err != nil {
		return err
	}
	batch := s.storage.NewBatch()
	err = patch.WriteDerivedKeys(batch, readable)
	if err := errors.Join(err, readable.Close()); err != nil {
		return err
	}
	if err := batch.Commit(); err != nil {
		return err
	}
	return s.storage.DiscardDamage(s.ctx, patch.Span)
}

func (s *Server) installPatch(patch *repair.Patch) error {
	if patch.Discard {
		return s.discard(patch)
	}
	file, err := s.storage.NewSnapshotFile(patch.Span)
	if err != nil {
		return err
	}
	defer file.Discard()
	if err := patch.Each(file.Add); err != nil {
		return err
	}
	if err := file.Finish(); err != nil {
		return err
	}
	return s.storage.Install(s.ctx, file)
}

// reportDamage keeps the flags of this node's replicas in the topology equal to the engine's IsDamaged, and to
// the health of the state machines. It first saves each change of the diverged spans, so that a restart does not forget
// the reason for a flag.
func (s *Server) reportDamage() {
	var reports, stopped map[int]bool
	var divergence, savedDivergence string
	differs := func() bool {
		reports, stopped = s.engine.Replication.Repairs().Reports(), s.machineReports()
		divergence = s.engine.Replication.Divergence()
		return divergence != savedDivergence || (len(reports)+len(stopped) > 0 && s.topology.Active(s.config.Host.ID()))
	}
	for s.await(s.ctx, differs) == nil {
		if divergence != savedDivergence {
			if !s.saveCheckpoint() {
				return
			}
			savedDivergence = divergence
			continue
		}
		ctx, cancel := context.WithTimeout(s.ctx, proposalTimeout)
		err := s.config.Host.ReportDamage(ctx, reports, stopped)
		cancel()
		if err == nil {
			s.logDamageReports(reports)
		} else if s.ctx.Err() == nil {
			s.logger.Warn("reporting the condition of replicas failed", "error", err)
		}
		if !wakeup.Sleep(s.ctx, proposalInterval) {
			return
		}
	}
}

// logDamageReports logs the committed reports.
func (s *Server) logDamageReports(reports map[int]bool) {
	var damaged, repaired []int
	for _, partition := range slices.Sorted(maps.Keys(reports)) {
		if reports[partition] {
			damaged = append(damaged, partition)
		} else {
			repaired = append(repaired, partition)
		}
	}
	if len(damaged) > 0 {
		s.logger.Warn("local replicas are damaged, and the node repairs them", "partitions", damaged)
	}
	if len(repaired) > 0 {
		s.logger.Info("local replicas are repaired", "partitions", repaired)
	}
}
