package server

import (
	"fmt"
	"runtime"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication"
	"github.com/skshohagmiah/clusterkit/replica/internal/storage"
)

// shortLookupBatch is how many point lookups a worker takes at a time.
const shortLookupBatch = 32

// writeLog writes one batch after the other. The next batch forms while the disk syncs the current one.
func (s *Server) writeLog() {
	var buffer []byte
	for wakeup.Wait(s.ctx, s.logReady) {
		runtime.Gosched() // Let runnable goroutines add their entries to this batch.
		s.lock()
		batch := s.engine.Replication.NextLogBatch()
		s.unlock()
		for batch != nil && s.ctx.Err() == nil {
			buffer = batch.AppendTo(buffer[:0])
			if err := s.writeLogBatch(buffer, batch.Rotate); err != nil {
				s.fail(fmt.Errorf("write the table log: %w", err))
				return
			}
			s.lock()
			s.engine.Replication.LogWritten(s.log.Remaining())
			batch = s.engine.Replication.NextLogBatch()
			s.unlock()
		}
	}
}

func (s *Server) writeLogBatch(encoded []byte, rotate bool) error {
	if observe := s.config.OnLogWrite; observe != nil {
		started := time.Now()
		defer func() { observe(time.Since(started)) }()
	}
	if rotate {
		return s.log.Rotate(encoded)
	}
	return s.log.Append(encoded)
}

// writeStorage applies one batch after the other.
func (s *Server) writeStorage() {
	for wakeup.Wait(s.ctx, s.storageReady) {
		s.lock()
		batch := s.engine.Replication.NextStorageBatch()
		s.unlock()
		for batch != nil && s.ctx.Err() == nil {
			if batch.Flush && !s.saveCheckpoint() {
				return
			}
			if err := s.writeStorageBatch(batch); err != nil {
				s.fail(fmt.Errorf("write the table storage: %w", err))
				return
			}
			s.lock()
			s.engine.Replication.StorageWritten()
			if batch.Flush {
				s.spawn(func() { s.saveCheckpoint() })
			}
			if pause := s.storage.TakePause(); pause > 0 {
				s.engine.Replication.Lag().Disk().ObservePacing()
				s.unlock()
				wakeup.Sleep(s.ctx, pause) // No batch is in flight, so the engine cannot take this for a stuck disk.
				s.lock()
			}
			batch = s.engine.Replication.NextStorageBatch()
			s.unlock()
		}
	}
}

func (s *Server) writeStorageBatch(batch *replication.StorageBatch) error {
	changes := s.storage.NewBatch()
	if err := batch.WriteTo(changes); err != nil {
		return err
	}
	if err := changes.Commit(); err != nil || !batch.Flush {
		return err
	}
	return s.storage.Flush(s.ctx)
}

func (s *Server) flush() {
	if !s.saveCheckpoint() {
		return
	}
	s.lock()
	defer s.unlock()
	s.engine.Replication.Flushed()
}

func (s *Server) drop(drop replication.Drop) {
	if !s.saveCheckpoint() {
		return
	}
	err := s.storage.Drop(s.ctx, drop.Span)
	for storage.IsRetryable(err) && wakeup.Sleep(s.ctx, installRetryInterval) {
		err = s.storage.Drop(s.ctx, drop.Span) // Storage needs space to cut a damaged file.
	}
	if err != nil {
		s.fail(fmt.Errorf("delete the replica of %s: %w", topology.PartitionID(drop.Partition), err))
		return
	}
	s.Inspect(func(e *engine.Engine) { e.Replication.SpanDeleted(drop) })
	if !s.saveCheckpoint() {
		return
	}
	s.Inspect(func(e *engine.Engine) { e.Replication.Dropped(drop) })
}

// lookupQueue holds the lookups that wait for a worker. Server.mu guards it.
type lookupQueue struct {
	lookups   []replication.Lookup
	ready     chan struct{}
	batchSize int
}

func (s *Server) queueFor(lookup replication.Lookup) *lookupQueue {
	if lookup.IsLong() {
		return &s.longLookups
	}
	return &s.shortLookups
}

func (q *lookupQueue) push(lookup replication.Lookup) {
	q.lookups = append(q.lookups, lookup)
	if len(q.lookups) == 1 {
		wakeup.Signal(q.ready)
	}
}

// take appends the next batch to dst, and wakes another worker if lookups remain.
func (q *lookupQueue) take(dst []replication.Lookup) []replication.Lookup {
	taken := q.lookups[:min(len(q.lookups), q.batchSize)]
	for _, lookup := range taken {
		lookup.SkipIfAbandoned()
	}
	dst = append(dst, taken...)
	clear(taken)
	if len(taken) == len(q.lookups) {
		q.lookups = q.lookups[:0]
		return dst
	}
	q.lookups = q.lookups[len(taken):]
	wakeup.Signal(q.ready)
	return dst
}

func (s *Server) runLookups(queue *lookupQueue) {
	var batch []replication.Lookup
	for wakeup.Wait(s.ctx, queue.ready) {
		s.mu.Lock()
		batch = queue.take(batch[:0])
		s.mu.Unlock()
		if len(batch) == 0 {
			continue
		}
		for _, lookup := range batch {
			if err := lookup.Run(s.storage); err != nil {
				s.fail(fmt.Errorf("read the table storage: %w", err))
				return
			}
		}
		s.lock()
		for _, lookup := range batch {
			s.engine.Replication.LookupDone(lookup)
		}
		s.unlock()
		clear(batch)
	}
}
