// Package queue is the replicated state of one lock. It is pure.
//
// A queue holds tickets in the order of their arrival, and the first ticket holds the lock. Suppose that it has the
// tickets A, B, C and D with a TTL of 10 s, and that the process of A, B and C dies. Each ticket has its own expiry
// time, so all three expire within 10 s, and D does not wait for 30. One [Queue.Apply] removes them and makes D the
// holder, so a handover needs one write.
package queue

import (
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

const (
	// MaxTickets limits the tickets of a queue, and separately its tombstones. Each change rewrites all of them.
	MaxTickets = 256
	// TombstoneTTL is how long a queue refuses a canceled ticket.
	TombstoneTTL = time.Minute
)

// Member identifies one registration of a node. The zero value stands for a client.
type Member struct {
	// Cluster is topology.Topology.ClusterID. A backup can take a ticket to another cluster.
	Cluster string `json:"cluster,omitempty"`
	// Node is topology.Node.ID.
	Node string `json:"node,omitempty"`
	// Registration is the topology.Node.StateIndex at which the node became active.
	Registration uint64 `json:"registration,omitempty"`
}

// HasFailed reports whether t proves that the member's registration has ended. A topology proves nothing if it
// predates the registration or belongs to another cluster. Otherwise a missing record is proof too: the cluster
// removes only a node that is down, and a leaving node ends its locks before it removes itself.
func (m Member) HasFailed(t *topology.Topology) bool {
	return m.Node != "" && m.Cluster == t.ClusterID && t.HasEnded(m.Node, m.Registration)
}

// Ticket is one attempt to acquire the lock.
type Ticket struct {
	// ID is random and not zero.
	ID uint64 `json:"id"`
	// Expires is a time on the partition's clock.
	Expires time.Duration `json:"expires"`
	Member
}

// Queue is the stored value of a lock. The zero value is a free lock.
type Queue struct {
	// Tickets has the holder, followed by the waiters.
	Tickets []Ticket `json:"tickets,omitempty"`
	// Token is the fencing token of the holder.
	Token uint64 `json:"token"`
	// Tombstones has the tickets that were canceled before they joined, oldest first.
	Tombstones []Ticket `json:"tombstones,omitempty"`
	// Clock is the partition's clock at the last change.
	Clock time.Duration `json:"clock"`
}

// Op is the kind of a request. The values are part of the protocol.
type Op uint8

// The operations. Each first removes the tickets that have expired or whose members have failed.
const (
	Join    Op = iota + 1 // appends the ticket
	TryJoin               // appends the ticket if the queue is empty
	Renew                 // restarts the ticket's TTL
	Leave                 // removes the ticket
	Cancel                // removes the ticket, or else refuses its Join, which may still be in flight
	Sweep                 // does nothing further
)

// Request is a change of a queue.
type Request struct {
	Op     Op
	ID     uint64
	TTL    time.Duration
	Member Member
}

// Env is what the primary knows when it applies a request.
type Env struct {
	// Clock and Seq are those of replica.KeyState.
	Clock    time.Duration
	Seq      uint64
	Topology *topology.Topology
}

// Outcome is the result of a request.
type Outcome uint8

// The outcomes.
const (
	Applied   Outcome = iota
	Unchanged         // Sweep has removed no ticket
	Locked            // TryJoin has found a holder
	Full              // the queue has MaxTickets
	Gone              // the ticket has expired or was canceled, or its member has failed
	Invalid           // the operation is unknown
)

// Apply applies a request. Unless the outcome is Applied, the caller must discard q.
// A ticket must not join twice. Tables guarantee that for the retries of one call.
func (q *Queue) Apply(r Request, env Env) Outcome {
	previousHolder := q.Holder()
	previousCount := len(q.Tickets)
	isDead := func(t Ticket) bool { return t.Expires <= env.Clock || t.HasFailed(env.Topology) }
	// The holder on a straggler may still be working. Its waiters have never been first, so they can go immediately.
	q.Tickets = slices.DeleteFunc(q.Tickets, func(t Ticket) bool {
		if t.ID == previousHolder && env.Topology.IsStraggler(t.Node, t.Registration) {
			return t.Expires <= env.Clock
		}
		return isDead(t)
	})
	q.Tombstones = slices.DeleteFunc(q.Tombstones, isDead)

	position := indexOf(q.Tickets, r.ID)
	switch r.Op {
	case Join, TryJoin:
		ticket := Ticket{ID: r.ID, Expires: env.Clock + r.TTL, Member: r.Member}
		switch {
		case isDead(ticket) || indexOf(q.Tombstones, r.ID) >= 0:
			return Gone
		case r.Op == TryJoin && len(q.Tickets) > 0:
			return Locked
		case len(q.Tickets) >= MaxTickets:
			return Full
		}
		q.Tickets = append(q.Tickets, ticket)
	case Renew:
		if position < 0 {
			return Gone
		}
		q.Tickets[position].Expires = env.Clock + r.TTL
	case Leave, Cancel:
		if position >= 0 {
			q.Tickets = slices.Delete(q.Tickets, position, position+1)
		} else if r.Op == Cancel {
			q.Tombstones = append(q.Tombstones, Ticket{ID: r.ID, Expires: env.Clock + TombstoneTTL})
			q.Tombstones = q.Tombstones[max(0, len(q.Tombstones)-MaxTickets):]
		}
	case Sweep:
		if len(q.Tickets) == previousCount {
			return Unchanged
		}
	default:
		return Invalid
	}

	q.Clock = env.Clock
	if q.Holder() != previousHolder {
		q.Token = env.Seq
	}
	return Applied
}

// Holder returns the ID of the ticket that holds the lock, or 0.
func (q *Queue) Holder() uint64 {
	if len(q.Tickets) == 0 {
		return 0
	}
	return q.Tickets[0].ID
}

// TokenOf returns the fencing token of a ticket, or 0 if it does not hold the lock.
func (q *Queue) TokenOf(id uint64) uint64 {
	if q.Holder() != id {
		return 0
	}
	return q.Token
}

// Contains reports whether a ticket holds the lock or waits for it.
func (q *Queue) Contains(id uint64) bool { return indexOf(q.Tickets, id) >= 0 }

// Lifetime returns the time from the last change until everything in q has expired. It is 0 if q is empty.
func (q *Queue) Lifetime() time.Duration {
	var lifetime time.Duration
	for _, ticket := range slices.Concat(q.Tickets, q.Tombstones) {
		lifetime = max(lifetime, ticket.Expires-q.Clock)
	}
	return lifetime
}

func indexOf(tickets []Ticket, id uint64) int {
	return slices.IndexFunc(tickets, func(t Ticket) bool { return t.ID == id })
}
