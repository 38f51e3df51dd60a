package reconcile

import "time"

// callReason says why a key needs a call.
type callReason uint8

const (
	reasonChanged callReason = iota
	// reasonDue is a retry, or a repetition that the function has requested.
	reasonDue
	// reasonListed is a key that existed before the term.
	reasonListed
	reasonCount
)

// shares divides the workers between the reasons while all have queued keys. Changes get three quarters, because
// callers wait for them. The other reasons keep a share, so that changes cannot starve them.
var shares = [reasonCount]int{reasonChanged: 6, reasonDue: 1, reasonListed: 1}

// fairQueue decides which key gets the next free worker: first the reason that is furthest below its share of the
// running calls, and then, in that reason's tagQueue, the hash tag with the fewest.
//
// It counts running calls, and not started ones, because calls differ in length. Suppose that each call of one tenant
// takes 10 s, and each of another 1 ms. If they simply alternated, every second free worker would be gone for 10 s,
// and the fast tenant would soon run at the speed of the slow one.
//
// The zero value is empty.
type fairQueue struct {
	byReason [reasonCount]tagQueue
}

// push queues a task that has waited since the given time.
func (q *fairQueue) push(task *keyTask, reason callReason, since time.Duration) {
	task.reason, task.since = reason, since
	q.byReason[reason].push(task)
}

// remove takes a queued task out of the queue.
func (q *fairQueue) remove(task *keyTask) { q.byReason[task.reason].remove(task) }

// choose returns the task to run next, and leaves it in the queue. It returns nil if the queue is empty.
func (q *fairQueue) choose() *keyTask {
	var best *keyTask
	for reason := range reasonCount {
		task := q.byReason[reason].choose()
		if task != nil && (best == nil || q.isFurtherBelowShare(reason, best.reason)) {
			best = task
		}
	}
	return best
}

func (q *fairQueue) isFurtherBelowShare(a, b callReason) bool {
	return q.byReason[a].running()*shares[b] < q.byReason[b].running()*shares[a]
}

// beginCall counts a call for the task that choose has returned, until endCall. The caller then removes the task.
func (q *fairQueue) beginCall(task *keyTask, now time.Duration) {
	task.since = now
	q.byReason[task.reason].countCalls(tagOf(task.key), +1)
}

func (q *fairQueue) endCall(task *keyTask, now time.Duration) {
	tag := tagOf(task.key)
	q.byReason[task.reason].countCalls(tag, -1)
	for reason := range reasonCount {
		q.byReason[reason].recordCallTime(tag, now-task.since)
	}
}
