package engine

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

// mismatchInterval is the longest time between two comparisons of a partition with an unresolved mismatch.
const mismatchInterval = time.Hour

// ScrubKind is one of the two checks of a scrub. Its values are stored.
type ScrubKind string

const (
	// ScrubRead reads a local replica from disk. Every replica does it.
	ScrubRead ScrubKind = "read"
	// ScrubCompare compares the replicas of a partition. The primary does it.
	ScrubCompare ScrubKind = "compare"
)

// ScrubTask is one check of one partition, with its progress.
type ScrubTask struct {
	Kind      ScrubKind `json:"kind"`
	Partition int       `json:"partition"`
	// From is the key at which the check continues, or nil at the start.
	From []byte `json:"from,omitempty"`
	// Mismatch means that a range before From had VerdictNoMajority.
	Mismatch bool `json:"mismatch,omitempty"`
	// Recheck means that topology.Partition.Mismatch was set before the first range. Only such a task may clear it.
	Recheck bool `json:"recheck,omitempty"`
}

// SavedScrubTask is what a ScrubSchedule keeps of a task across a restart.
type SavedScrubTask struct {
	ScrubTask
	// Age is how long the node has run since it finished the task.
	Age time.Duration `json:"age"`
}

// ScrubSchedule decides what a node's background scrub checks next. It is not safe for concurrent use.
//
// A task is due if this process has not finished it within the interval. The node therefore checks everything after
// a start, and a new primary does not rely on its predecessor. The task that has waited longest goes first and
// continues where it stopped, so frequent restarts and moves cannot starve any part of the data.
type ScrubSchedule struct {
	node     string
	interval time.Duration
	tasks    map[scrubTaskID]*scheduledTask
}

type scrubTaskID struct {
	kind      ScrubKind
	partition int
}

type scheduledTask struct {
	ScrubTask
	// since is when the task was last finished, or else when it appeared. It is negative for an earlier process.
	since time.Duration
	// finished means that this process has finished the task at least once.
	finished bool
}

// NewScrubSchedule returns the schedule of a node. Its time starts at 0. saved is a result of Save, or nil.
func NewScrubSchedule(node string, interval time.Duration, saved []SavedScrubTask) *ScrubSchedule {
	s := &ScrubSchedule{node: node, interval: interval, tasks: make(map[scrubTaskID]*scheduledTask)}
	for _, task := range saved {
		s.task(task.Kind, task.Partition, -max(task.Age, 0)).ScrubTask = task.ScrubTask
	}
	return s
}

// task returns the record of a task, and creates it if necessary.
func (s *ScrubSchedule) task(kind ScrubKind, partition int, now time.Duration) *scheduledTask {
	id := scrubTaskID{kind, partition}
	if s.tasks[id] == nil {
		s.tasks[id] = &scheduledTask{ScrubTask: ScrubTask{Kind: kind, Partition: partition}, since: now}
	}
	return s.tasks[id]
}

// assigned returns the node's tasks in a topology. It forgets the tasks of replicas that the node no longer has.
func (s *ScrubSchedule) assigned(t *topology.Topology, now time.Duration) (tasks []*scheduledTask) {
	for index, p := range t.Partitions {
		if p.Replica(s.node) == nil {
			delete(s.tasks, scrubTaskID{ScrubRead, index})
			delete(s.tasks, scrubTaskID{ScrubCompare, index})
			continue
		}
		tasks = append(tasks, s.task(ScrubRead, index, now))
		if p.Primary == s.node && (len(p.Replicas) > 1 || p.Mismatch) {
			tasks = append(tasks, s.task(ScrubCompare, index, now))
		}
	}
	return tasks
}

// byUrgency orders tasks by age. Among equals, a partition's read precedes its comparison.
func byUrgency(a, b *scheduledTask) int {
	return cmp.Or(cmp.Compare(a.since, b.since), cmp.Compare(a.Partition, b.Partition), cmp.Compare(b.Kind, a.Kind))
}

// Due returns the tasks that the node should run now, in order.
func (s *ScrubSchedule) Due(t *topology.Topology, now time.Duration) (due []ScrubTask) {
	tasks := s.assigned(t, now)
	slices.SortFunc(tasks, byUrgency)
	for _, task := range tasks {
		interval := s.interval
		if task.Kind == ScrubCompare && t.Partitions[task.Partition].Mismatch {
			interval = min(interval, mismatchInterval)
		}
		if !task.finished || now-task.since >= interval {
			due = append(due, task.ScrubTask)
		}
	}
	return due
}

// Advance records the progress of an unfinished task.
func (s *ScrubSchedule) Advance(task ScrubTask, now time.Duration) {
	s.task(task.Kind, task.Partition, now).ScrubTask = task
}

// Finish records that a task has reached the end of its partition.
func (s *ScrubSchedule) Finish(task ScrubTask, now time.Duration) {
	restarted := ScrubTask{Kind: task.Kind, Partition: task.Partition}
	*s.task(task.Kind, task.Partition, now) = scheduledTask{ScrubTask: restarted, since: now, finished: true}
}

// Age returns the longest time that one of the node's tasks has gone without being finished.
func (s *ScrubSchedule) Age(t *topology.Topology, now time.Duration) (age time.Duration) {
	for _, task := range s.assigned(t, now) {
		age = max(age, now-task.since)
	}
	return age
}

// Save returns the state for NewScrubSchedule.
func (s *ScrubSchedule) Save(now time.Duration) (saved []SavedScrubTask) {
	for _, task := range slices.SortedFunc(maps.Values(s.tasks), byUrgency) {
		saved = append(saved, SavedScrubTask{ScrubTask: task.ScrubTask, Age: now - task.since})
	}
	return saved
}
