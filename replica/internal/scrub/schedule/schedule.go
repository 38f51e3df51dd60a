// Package schedule decides which checks of a scrub are due on a node. It is pure; package scrub runs the checks.
//
// Suppose the interval is a day, and a node has two replicas and is the primary of one. Its Schedule then has three
// tasks: it reads both replicas from disk, and compares the one that it leads with the other nodes. Each task is due
// again a day after it has finished. A restart continues an interrupted task at its saved key.
package schedule

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

// mismatchInterval is the longest time between two comparisons of a partition with an unresolved mismatch.
const mismatchInterval = time.Hour

// Kind is one of the two checks of a scrub. Its values are stored.
type Kind string

const (
	// Read reads a local replica from disk. Every replica does it.
	Read Kind = "read"
	// Compare compares the replicas of a partition. The primary does it.
	Compare Kind = "compare"
)

// Task is one check of one partition, with its progress.
type Task struct {
	Kind      Kind `json:"kind"`
	Partition int  `json:"partition"`
	// From is the key at which the check continues, or nil at the start.
	From []byte `json:"from,omitempty"`
	// Mismatch means that a range before From had VerdictNoMajority.
	Mismatch bool `json:"mismatch,omitempty"`
	// Recheck means that topology.Partition.Mismatch was set before the first range. Only such a task may clear it.
	Recheck bool `json:"recheck,omitempty"`
}

// SavedTask is what a Schedule keeps of a task across a restart.
type SavedTask struct {
	Task
	// Age is how long the node has run since it finished the task.
	Age time.Duration `json:"age"`
}

// Schedule decides what a node's background scrub checks next. It is not safe for concurrent use.
//
// A task is due if this process has not finished it within the interval. The node therefore checks everything after
// a start, and a new primary does not rely on its predecessor. The task that has waited longest goes first and
// continues where it stopped, so frequent restarts and moves cannot starve any part of the data.
type Schedule struct {
	node     string
	interval time.Duration
	tasks    map[taskID]*scheduledTask
}

type taskID struct {
	kind      Kind
	partition int
}

type scheduledTask struct {
	Task
	// since is when the task was last finished, or else when it appeared. It is negative for an earlier process.
	since time.Duration
	// finished means that this process has finished the task at least once.
	finished bool
}

// New returns the schedule of a node. Its time starts at 0. saved is a result of Save, or nil.
func New(node string, interval time.Duration, saved []SavedTask) *Schedule {
	s := &Schedule{node: node, interval: interval, tasks: make(map[taskID]*scheduledTask)}
	for _, task := range saved {
		s.task(task.Kind, task.Partition, -max(task.Age, 0)).Task = task.Task
	}
	return s
}

// task returns the record of a task, and creates it if necessary.
func (s *Schedule) task(kind Kind, partition int, now time.Duration) *scheduledTask {
	id := taskID{kind, partition}
	if s.tasks[id] == nil {
		s.tasks[id] = &scheduledTask{Task: Task{Kind: kind, Partition: partition}, since: now}
	}
	return s.tasks[id]
}

// assigned returns the node's tasks in a topology. It forgets the tasks of replicas that the node no longer has.
func (s *Schedule) assigned(t *topology.Topology, now time.Duration) (tasks []*scheduledTask) {
	for index, p := range t.Partitions {
		if p.Replica(s.node) == nil {
			delete(s.tasks, taskID{Read, index})
			delete(s.tasks, taskID{Compare, index})
			continue
		}
		tasks = append(tasks, s.task(Read, index, now))
		if p.Primary == s.node && (len(p.Replicas) > 1 || p.Mismatch) {
			tasks = append(tasks, s.task(Compare, index, now))
		}
	}
	return tasks
}

// byUrgency orders tasks by age. Among equals, a partition's read precedes its comparison.
func byUrgency(a, b *scheduledTask) int {
	return cmp.Or(cmp.Compare(a.since, b.since), cmp.Compare(a.Partition, b.Partition), cmp.Compare(b.Kind, a.Kind))
}

// Due returns the tasks that the node should run now, in order.
func (s *Schedule) Due(t *topology.Topology, now time.Duration) (due []Task) {
	tasks := s.assigned(t, now)
	slices.SortFunc(tasks, byUrgency)
	for _, task := range tasks {
		interval := s.interval
		if task.Kind == Compare && t.Partitions[task.Partition].Mismatch {
			interval = min(interval, mismatchInterval)
		}
		if !task.finished || now-task.since >= interval {
			due = append(due, task.Task)
		}
	}
	return due
}

// Advance records the progress of an unfinished task.
func (s *Schedule) Advance(task Task, now time.Duration) {
	s.task(task.Kind, task.Partition, now).Task = task
}

// Finish records that a task has reached the end of its partition.
func (s *Schedule) Finish(task Task, now time.Duration) {
	restarted := Task{Kind: task.Kind, Partition: task.Partition}
	*s.task(task.Kind, task.Partition, now) = scheduledTask{Task: restarted, since: now, finished: true}
}

// Age returns the longest time that one of the node's tasks has gone without being finished.
func (s *Schedule) Age(t *topology.Topology, now time.Duration) (age time.Duration) {
	for _, task := range s.assigned(t, now) {
		age = max(age, now-task.since)
	}
	return age
}

// Save returns the state for New.
func (s *Schedule) Save(now time.Duration) (saved []SavedTask) {
	for _, task := range slices.SortedFunc(maps.Values(s.tasks), byUrgency) {
		saved = append(saved, SavedTask{Task: task.Task, Age: now - task.since})
	}
	return saved
}

// Piece divides the span of a partition into about that many pieces of whole buckets. It returns the one that
// starts at from, or the first one if from is outside the span. next is the start of the following piece, or nil.
func Piece(span kv.Span, from []byte, pieces int) (piece kv.Span, next []byte) {
	if len(from) < format.OrdinalBytes || !span.Contains(from) {
		from = span.Start
	}
	first, last := format.OrdinalOf(span.Start), format.OrdinalOf(span.End)
	end := format.OrdinalOf(from) + max((last-first+1)/max(pieces, 1), 1)
	if end > last {
		return kv.Span{Start: from, End: span.End}, nil
	}
	next = format.AppendKeyPrefix(nil, end, 0)
	return kv.Span{Start: from, End: bytes.Clone(next)}, next
}
