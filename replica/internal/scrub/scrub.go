// Package scrub finds damage in data that no client reads. It runs two kinds of schedule.Task: a replica reads its
// data from disk, and a primary compares the checksums of all replicas. The engine repairs what they find.
//
// Suppose that faulty memory on node-3 changed a value before it was stored. Its block has a valid checksum, so the
// first task finds nothing. In the second, all three replicas hash the same 2 MiB of keys at the same log index. Node-1
// and node-2 agree, so node-3 counts as damaged, and copies that range again. With only two replicas there is no
// majority. The scrub then reports a mismatch, and changes nothing.
//
// [Scrubber.Run] runs the node's own tasks in the background, in the order of a schedule.Schedule.
// [Scrubber.Verify] has all nodes run the same tasks immediately.
package scrub

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/fsutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica/internal/scrub/schedule"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

const (
	// roundInterval is the pause before the background scrub looks for due tasks, also after a start.
	roundInterval = time.Minute
	// saveInterval is how often a round saves its progress. A shorter round writes nothing.
	saveInterval = time.Minute
)

// Config holds the parameters of a Scrubber.
type Config struct {
	Host   attach.Host
	Server *server.Server
	// Tasks limits the lifetime of all work.
	Tasks  *wakeup.TaskGroup
	Logger *slog.Logger
	// Interval is the time between two background runs of a task. A negative value disables them.
	Interval time.Duration
	// BytesPerSecond limits the background scrub. It must be positive.
	BytesPerSecond int64
	// ProgressFile keeps the progress of an unfinished round. It is "" on a volatile node.
	ProgressFile string
	// CompareMachines compares the state machines of a partition, and also returns the names of those that offer no
	// checksum. Only Verify calls it, because a machine applies no command while it computes one.
	CompareMachines func(ctx context.Context, partition int) (findings []tableapi.Finding, uncompared []string)
}

// Scrubber checks the replicas of one node. Its methods may be called concurrently.
type Scrubber struct {
	config Config
	// background and foreground limit the tasks of Run and of all verifications.
	background, foreground *pacer

	bytes, outvoted, noMajority atomic.Int64
	// comparing maps a partition index to a semaphore of type chan struct{}. The engine refuses a second comparison
	// of a partition, so concurrent tasks queue here.
	comparing sync.Map

	mu       sync.Mutex
	schedule *schedule.Schedule
}

// New returns a scrubber that continues from Config.ProgressFile. The caller runs Run, and passes the streams of
// Protocol to Serve.
func New(config Config) *Scrubber {
	saved, err := loadProgress(config.ProgressFile)
	if err != nil {
		config.Logger.Warn("reading the progress of the scrub failed; it starts over", "error", err)
	}
	rate := float64(config.BytesPerSecond)
	return &Scrubber{
		config:     config,
		background: newPacer(rate),
		foreground: newPacer(max(minVerifyBytesPerSecond, verifySpeedup*rate)),
		schedule:   schedule.New(config.Host.ID(), config.Interval, saved),
	}
}

// withSchedule calls f with exclusive access to the schedule.
func (s *Scrubber) withSchedule(f func(now time.Duration)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(s.config.Server.Now())
}

// Run scrubs in the background until Config.Tasks is closed.
func (s *Scrubber) Run() {
	ctx := s.config.Tasks.Context()
	for s.config.Interval > 0 && wakeup.Sleep(ctx, min(roundInterval, s.config.Interval)) {
		var due []schedule.Task
		s.withSchedule(func(now time.Duration) { due = s.schedule.Due(s.config.Host.Topology(), now) })
		if len(due) > 0 {
			s.runRound(ctx, due)
		}
	}
}

// runRound tries each task once. A task that cannot finish stays due.
func (s *Scrubber) runRound(ctx context.Context, due []schedule.Task) {
	lastSave := time.Now()
	record := func(u update) error {
		if u.Task != nil {
			s.withSchedule(func(now time.Duration) { s.schedule.Advance(*u.Task, now) })
		}
		if time.Since(lastSave) >= saveInterval {
			s.saveProgress()
			lastSave = time.Now()
		}
		return nil
	}
	complete := true
	for _, task := range due {
		err := s.runTask(ctx, task, s.background, record)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			complete = false
			s.config.Logger.Debug("the scrub postpones a check", "partition", task.Partition, "check", task.Kind,
				"reason", err)
		}
	}
	if complete && s.config.ProgressFile != "" {
		_ = os.Remove(s.config.ProgressFile) // It seldom exists, and a leftover only changes the order of the checks.
	}
}

func loadProgress(path string) (saved []schedule.SavedTask, _ error) {
	if path == "" {
		return nil, nil
	}
	encoded, err := os.ReadFile(path) //#nosec G304 -- a fixed name in DataDir
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(encoded, &saved); err != nil {
		return nil, err
	}
	return saved, nil
}

func (s *Scrubber) saveProgress() {
	if s.config.ProgressFile == "" {
		return
	}
	var saved []schedule.SavedTask
	s.withSchedule(func(now time.Duration) { saved = s.schedule.Save(now) })
	encoded, err := json.Marshal(saved)
	if err == nil {
		err = fsutil.WriteDurably(s.config.ProgressFile, encoded)
	}
	if err != nil {
		s.config.Logger.Warn("saving the progress of the scrub failed", "error", err)
	}
}

// Stats describes the scrubs and verifications since the node started.
type Stats struct {
	// Bytes is how much the node's tasks have read. A comparison counts the bytes of all replicas.
	Bytes int64
	// Outvoted and NoMajority count the comparisons with those verdicts.
	Outvoted, NoMajority int64
	// Age is the result of schedule.Schedule.Age, and Interval is Config.Interval.
	Age, Interval time.Duration
}

// Stats returns the current statistics.
func (s *Scrubber) Stats() Stats {
	stats := Stats{
		Bytes: s.bytes.Load(), Outvoted: s.outvoted.Load(), NoMajority: s.noMajority.Load(),
		Interval: s.config.Interval,
	}
	s.withSchedule(func(now time.Duration) { stats.Age = s.schedule.Age(s.config.Host.Topology(), now) })
	return stats
}

// partition returns a partition of the current topology. The index must exist.
func (s *Scrubber) partition(index int) *topology.Partition {
	return s.config.Host.Topology().Partitions[index]
}
