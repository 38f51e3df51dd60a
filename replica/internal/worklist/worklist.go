// Package worklist remembers which partitions have work waiting, in the order in which they got it.
//
// A node may have thousands of partitions, of which three have new entries. Its loops therefore visit a Queue with
// those three, and push a partition again if it still has work after its turn.
package worklist

import "slices"

// Queue is a FIFO queue of partition indexes without duplicates. The zero value is empty.
type Queue struct {
	items  []int
	queued []bool
}

// Any reports whether matches is true for one of the indexes.
func (q *Queue) Any(matches func(index int) bool) bool { return slices.ContainsFunc(q.items, matches) }

// Len returns the number of indexes.
func (q *Queue) Len() int { return len(q.items) }

// Push adds an index, unless the queue has it. It reports whether it added the index.
func (q *Queue) Push(index int) bool {
	if index >= len(q.queued) {
		q.queued = append(q.queued, make([]bool, index+1-len(q.queued))...)
	}
	if q.queued[index] {
		return false
	}
	q.queued[index] = true
	q.items = append(q.items, index)
	return true
}

// Peek returns the first index. The queue must not be empty.
func (q *Queue) Peek() int { return q.items[0] }

// Pop removes and returns the first index. The queue must not be empty.
func (q *Queue) Pop() int {
	index := q.items[0]
	q.items = q.items[1:]
	q.queued[index] = false
	return index
}
