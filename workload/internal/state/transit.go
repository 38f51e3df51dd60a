package state

import (
	"cmp"
	"sync"
)

const (
	// maxBytesInTransit is the size of the periodic checkpoints for one follower at which a node saves no more for it.
	maxBytesInTransit = 256 << 20
	// smallCheckpointBytes is the size up to which a checkpoint never waits for others.
	smallCheckpointBytes = 1 << 20
)

// Transit bounds the memory of the periodic checkpoints that a node has saved and not yet delivered. Each follower has
// a share of its own, so that a slow one delays no other. All states of a node use one Transit.
// The zero value is empty. It is safe for concurrent use.
type Transit struct {
	mu    sync.Mutex
	limit int64            // 0 for maxBytesInTransit
	bytes map[string]int64 // by node ID
}

// SetLimit replaces maxBytesInTransit, for tests.
func (t *Transit) SetLimit(limit int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.limit = limit
}

// tryAdd counts a checkpoint for a node, unless that has its share already.
func (t *Transit) tryAdd(nodeID string, size int64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if size > smallCheckpointBytes && t.bytes[nodeID] >= cmp.Or(t.limit, maxBytesInTransit) {
		return false
	}
	if t.bytes == nil {
		t.bytes = make(map[string]int64)
	}
	t.bytes[nodeID] += size
	return true
}

// remove undoes a successful tryAdd.
func (t *Transit) remove(nodeID string, size int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.bytes[nodeID] -= size; t.bytes[nodeID] == 0 {
		delete(t.bytes, nodeID)
	}
}
