package reconcile

import "container/list"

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

// schedule is the order in which a fairQueue serves the reasons. Changes get three quarters of the calls, because
// callers wait for them. The other reasons keep a share, so that changes cannot starve them.
var schedule = [...]callReason{
	reasonChanged, reasonChanged, reasonChanged, reasonDue,
	reasonChanged, reasonChanged, reasonChanged, reasonListed,
}

// fairQueue serves one FIFO queue per callReason by weighted round-robin. The zero value is empty.
type fairQueue struct {
	byReason [reasonCount]list.List
	// next is an index of schedule.
	next int
}

func (q *fairQueue) len() (n int) {
	for reason := range reasonCount {
		n += q.lenOf(reason)
	}
	return n
}

func (q *fairQueue) lenOf(reason callReason) int { return q.byReason[reason].Len() }

func (q *fairQueue) push(task *keyTask, reason callReason) {
	task.reason = reason
	task.element = q.byReason[reason].PushBack(task)
}

func (q *fairQueue) remove(task *keyTask) {
	q.byReason[task.reason].Remove(task.element)
	task.element = nil
}

// choose returns the task to run next, which the caller must remove. It returns nil if the queue is empty.
func (q *fairQueue) choose() *keyTask {
	for range schedule {
		first := q.byReason[schedule[q.next]].Front()
		q.next = (q.next + 1) % len(schedule)
		if first != nil {
			return first.Value.(*keyTask)
		}
	}
	return nil
}
