package tablestate

import (
	"cmp"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/tablestate/locks"
)

// newLockEnv returns what the locks of all partitions need to continue an operation.
func (e *Evaluator) newLockEnv() locks.Env {
	return locks.Env{
		Clock: e.clock,
		NewID: func() uint64 {
			e.lastLockID++
			return e.lastLockID
		},
		Read: func(c *locks.Caller) {
			op := c.Context.(*Operation)
			op.Response.LockID = c.LockID()
			e.lookUpKeys(op)
		},
		Write: func(c *locks.Caller) {
			op := c.Context.(*Operation)
			e.releaseAdmission(op)
			e.enqueueWrite(op)
		},
	}
}

// delayWrite reports whether a lock has priority over a write that has passed its checks. The write then waits, or
// has failed because the queues are full.
func (e *Evaluator) delayWrite(v *evaluation) bool {
	op, table := v.op, v.partition.primary.locks
	if !table.IsClaimed(&op.caller) || !table.MustWait(&op.caller, v.shortestRemainingTTL()) {
		return false
	}
	if size := v.write.Size(); e.requireQueueRoom(op, size) {
		e.setQueuedBytes(op, size)
		table.Delay(&op.caller)
	}
	return true
}

// shortestRemainingTTL returns how soon the first of the keys expires that the write changes, or 0 if none has a TTL.
func (v *evaluation) shortestRemainingTTL() (shortest time.Duration) {
	now := v.evaluator.clocks(v.partition.primary.clock)
	for i := v.write.Superseded(); i < len(v.write.Mutations); i++ {
		if current := v.current(i).Export(now); current.TTL > 0 {
			shortest = min(cmp.Or(shortest, current.Remaining), current.Remaining)
		}
	}
	return shortest
}
