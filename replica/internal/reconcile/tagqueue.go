package reconcile

import (
	"cmp"
	"container/list"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// maxLanes bounds the memory that tags add to that of their keys. A queue reaches it only when that many tags are due
// concurrently, because a follower stops reading at MaxQueuedKeys keys and lanes.
const maxLanes = MaxQueuedKeys / 2

// tagOf returns the hash tag of a key. The keys without one share the tag "".
func tagOf(key string) string {
	if tag, tagged := protocol.HashTag(key); tagged {
		return tag
	}
	return ""
}

// pace divides the lanes of a tagQueue by how long their calls take.
type pace uint8

const (
	paceQuick pace = iota
	paceSlow
	paceCount
)

// slowCallTime is the lane.callTime from which a lane is slow. A server that responds usually takes less, and a
// timeout more.
const slowCallTime = time.Second

func paceOf(callTime time.Duration) pace {
	if callTime >= slowCallTime {
		return paceSlow
	}
	return paceQuick
}

// tagQueue lets hash tags take turns. Each tag has a lane, in which its keys wait in the order of their arrival.
// The next call goes to the lane with the fewest running calls, and among those to the one that has waited longest.
//
// That alone fails if there are more slow lanes than workers, because a quick lane would wait for all of them after
// each of its calls. So between a quick and a slow lane with equally many calls, the pace with fewer calls wins.
// A new lane is quick.
//
// The zero value is empty.
type tagQueue struct {
	// lanes has the tags with a queued key or a running call.
	lanes  map[string]*lane
	byPace [paceCount]laneGroup
	// entrance has the tasks that wait for a lane, because there are maxLanes.
	entrance taskList
	// queued counts the tasks in the lanes and the entrance.
	queued int
}

// laneGroup has the lanes of one pace.
type laneGroup struct {
	// byRunning lists the lanes that have queued keys, by their number of running calls.
	byRunning [MaxCalls + 1]list.List
	running   int
}

type lane struct {
	tag     string
	tasks   taskList
	running int
	// callTime is a moving average of the duration of the tag's calls, for any reason.
	callTime time.Duration
	// turn is the lane's element of laneGroup.byRunning. It is nil while tasks is empty.
	turn *list.Element
}

func (q *tagQueue) groupOf(l *lane) *laneGroup { return &q.byPace[paceOf(l.callTime)] }

func (q *tagQueue) running() int { return q.byPace[paceQuick].running + q.byPace[paceSlow].running }

// size returns the number of keys and lanes, which is the measure of the queue's memory.
func (q *tagQueue) size() int { return q.queued + len(q.lanes) }

// queuedOf returns the number of keys in the lane of a tag.
func (q *tagQueue) queuedOf(tag string) int {
	if l := q.lanes[tag]; l != nil {
		return l.tasks.len
	}
	return 0
}

func (q *tagQueue) push(task *keyTask) {
	q.queued++
	task.isInLane = false
	q.entrance.pushBack(task)
	q.admit()
}

func (q *tagQueue) remove(task *keyTask) {
	q.queued--
	if task.isInLane {
		l := q.lanes[tagOf(task.key)]
		l.tasks.remove(task)
		q.place(l)
	} else {
		q.entrance.remove(task)
	}
	q.admit()
}

// choose returns the task whose turn it is, or nil.
func (q *tagQueue) choose() *keyTask {
	preferred, other := &q.byPace[paceQuick], &q.byPace[paceSlow]
	if other.running < preferred.running {
		preferred, other = other, preferred
	}
	for running := range q.running() + 1 {
		if turn := cmp.Or(preferred.byRunning[running].Front(), other.byRunning[running].Front()); turn != nil {
			return turn.Value.(*lane).tasks.first
		}
	}
	return nil
}

// countCalls changes the number of running calls of a tag, whose lane then waits behind its equals.
func (q *tagQueue) countCalls(tag string, change int) {
	l := q.lanes[tag]
	q.relocate(l, l.running+change, l.callTime)
	q.admit()
}

// recordCallTime adds the duration of a call to the average of a tag, if that has a lane.
func (q *tagQueue) recordCallTime(tag string, took time.Duration) {
	l := q.lanes[tag]
	if l == nil {
		return
	}
	average := l.callTime + (took-l.callTime)/4
	if paceOf(average) != paceOf(l.callTime) {
		q.relocate(l, l.running, average)
	}
	l.callTime = average
}

// relocate sets the two fields that decide where a lane waits.
func (q *tagQueue) relocate(l *lane, running int, callTime time.Duration) {
	q.cancelTurn(l)
	q.groupOf(l).running -= l.running
	l.running, l.callTime = running, callTime
	q.groupOf(l).running += l.running
	q.place(l)
}

// admit moves tasks from the entrance to their lanes, until one needs a lane too many.
func (q *tagQueue) admit() {
	for task := q.entrance.first; task != nil; task = q.entrance.first {
		tag := tagOf(task.key)
		l := q.lanes[tag]
		if l == nil {
			if len(q.lanes) == maxLanes {
				return
			}
			if q.lanes == nil {
				q.lanes = make(map[string]*lane)
			}
			l = &lane{tag: tag}
			q.lanes[tag] = l
		}
		q.entrance.remove(task)
		l.tasks.pushBack(task)
		task.isInLane = true
		q.place(l)
	}
}

// place lets a lane wait for a turn if it has keys, and forgets it if it has neither keys nor calls.
func (q *tagQueue) place(l *lane) {
	if l.tasks.len > 0 {
		if l.turn == nil {
			l.turn = q.groupOf(l).byRunning[l.running].PushBack(l)
		}
		return
	}
	q.cancelTurn(l)
	if l.running == 0 {
		delete(q.lanes, l.tag)
	}
}

func (q *tagQueue) cancelTurn(l *lane) {
	if l.turn != nil {
		q.groupOf(l).byRunning[l.running].Remove(l.turn)
		l.turn = nil
	}
}

// oldest returns the earliest keyTask.since of the first tasks, or now if there is none. It takes O(lanes) time.
func (q *tagQueue) oldest(now time.Duration) time.Duration {
	oldest := q.entrance.oldest(now)
	for _, l := range q.lanes {
		oldest = min(oldest, l.tasks.oldest(now))
	}
	return oldest
}

// taskList is a doubly linked list whose links are in its tasks. It saves the 48 bytes of a list.Element per key.
type taskList struct {
	first, last *keyTask
	len         int
}

func (l *taskList) pushBack(task *keyTask) {
	task.previous = l.last
	if l.last == nil {
		l.first = task
	} else {
		l.last.next = task
	}
	l.last = task
	l.len++
}

func (l *taskList) remove(task *keyTask) {
	if task.previous == nil {
		l.first = task.next
	} else {
		task.previous.next = task.next
	}
	if task.next == nil {
		l.last = task.previous
	} else {
		task.next.previous = task.previous
	}
	task.previous, task.next = nil, nil
	l.len--
}

func (l *taskList) oldest(now time.Duration) time.Duration {
	if l.first == nil {
		return now
	}
	return l.first.since
}
