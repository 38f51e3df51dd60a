package hooks

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/failures"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// deliveryState is the scheduling state of one partition.
//
//	idle ──topology changes──▶ queued ──slot is free──▶ running ──no work left──▶ idle
//	                              ▲                        │ a hook failed, or an
//	                              └─────── backoff ◀───────┘ acknowledgement is outstanding
type deliveryState uint8

const (
	stateIdle    deliveryState = iota // there is nothing to deliver
	stateQueued                       // waiting for a worker slot
	stateRunning                      // a worker owns the partition
	stateBackoff                      // waiting for the retry timer, without a slot
)

// delivery tracks what the hooks have received for one partition. Dispatcher.mu guards all fields.
type delivery struct {
	state      deliveryState
	lane       *lane              // while queued or running
	dirty      bool               // while running: the partition was scheduled again after the job was planned
	cancel     context.CancelFunc // while running: cancels the job's context
	retryTimer *time.Timer        // during backoff: schedules the partition again

	delivered    topology.Assignment // last assignment that all hooks handled; zero after a restart
	attempted    topology.Assignment // last assignment attempted but not delivered; zero if there is none
	notified     []copyID            // copies to other nodes that need no further notification
	resumed      bool                // the application may have seen the next assignment before
	mayBePrimary bool                // a promotion was attempted, and no other role was delivered since
	awaitingAck  bool                // an acknowledgement was sent, and is resent until the assignment changes
	pendingSince time.Time           // when an undelivered assignment was first seen; zero if there is none

	assigned   topology.Assignment // the newest assignment, which a running call may not have made way for yet
	assignedAt time.Time           // when it became the newest

	calls        failures.Run  // the attempts since the last delivery, for any assignment
	failedRole   topology.Role // the role against which their failures count
	refusedAt    time.Time     // when excuseRefusal last applied, or zero
	failedCopies int           // consecutive failures; it spans sessions, so that a retry gets one attempt
	copySince    time.Time     // pendingSince at the first of those failures; zero once the copy succeeds or ends

	background backgroundCopy

	// current is the assignment being delivered. The fields after it describe the progress of that
	// delivery, and setCurrent resets them.
	current      topology.Assignment
	previousRole topology.Role // the value of Transition.Before
	attempts     int
	ackFailures  int
	copyError    string // the hook's last error, once the copy has given up its turn
	unconfirmed  unconfirmedCopy

	// Hooks run in registration order, so these counts identify the hooks that have succeeded.
	transitionsDone int
	changesDone     int
}

// setCurrent switches the delivery to an assignment. It keeps the progress if the assignment is
// unchanged.
func (progress *delivery) setCurrent(assignment topology.Assignment) {
	if assignment == progress.current {
		return
	}
	progress.current = assignment
	progress.previousRole = progress.delivered.Role
	if progress.attempted != (topology.Assignment{}) {
		progress.previousRole = progress.attempted.Role
	}
	progress.attempts = 0
	progress.ackFailures = 0
	progress.copyError = ""
	progress.unconfirmed = unconfirmedCopy{}
	progress.transitionsDone = 0
	progress.changesDone = 0
}

// markDelivered records that every hook has handled the assignment.
func (progress *delivery) markDelivered(assignment topology.Assignment) {
	progress.delivered = assignment
	progress.attempted = topology.Assignment{}
	progress.resumed = false
	progress.mayBePrimary = assignment.Role == topology.RolePrimary
	progress.attempts = 0
	progress.pendingSince = time.Time{}
	if assignment.Role != topology.RoleOut || progress.copySince.IsZero() { // A failing copy is out between its turns.
		progress.calls, progress.failedRole, progress.copySince = failures.Run{}, "", time.Time{}
	}
}

// beginAttempt records that the hooks are about to be called, and completes the job's Transition.
// From then on the dispatcher must tell the hooks when this role ends, even if no call succeeds,
// because a partial copy may have left data behind. The caller must hold d.mu.
func (d *Dispatcher) beginAttempt(j *job, progress *delivery) {
	if j.assignment == progress.delivered && progress.attempted == (topology.Assignment{}) {
		progress.previousRole = j.assignment.Role // the role is unchanged; a new hook is catching up
	}
	progress.attempts++
	if j.assignment.Role != topology.RoleOut { // That call cannot show that a copy has recovered.
		progress.calls.Begin(time.Now())
	}
	hasHooks := len(j.transitionHooks)+len(j.changeHooks) > 0
	if progress.attempts > 1 && hasHooks {
		d.stats.Retries++
	}
	progress.attempted, progress.awaitingAck = j.assignment, false
	progress.mayBePrimary = progress.mayBePrimary || j.assignment.Role == topology.RolePrimary
	p := d.topology.Partitions[j.partition]
	j.transition = newTransition(d.topology, d.config.NodeID, p, progress.previousRole, j.assignment)
	j.transition.Attempt = progress.attempts
	if j.assignment.Role == topology.RoleLearner {
		j.transition.Attempt = max(progress.attempts, progress.failedCopies+1)
	}
	j.transition.Resumed = progress.resumed
}

// summarizeError returns an error's text in a form that can be stored in the topology: one printable,
// non-empty line of at most 256 bytes.
func summarizeError(err error) string {
	text, _, _ := strings.Cut(fmt.Sprint(err), "\n") // Unlike a call of Error, Sprint survives a panic.
	return cmp.Or(failures.PrintableError(text), "the hook failed")
}

// retryDelay returns the exponential backoff, with jitter, after the given failed attempt.
func retryDelay(attempt int) time.Duration {
	return wakeup.Backoff(attempt, backoffMin, backoffMax)
}
