package leadership

// This file ends the work of a node that may be replaced. "Ride-through" in package lease has the rule and its limits.

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

// inquiryInterval is the delay between two questions to a voter, and the tick of an inquiry's clock.
const inquiryInterval = 20 * time.Millisecond

// keepOpenInterval is how often a node with work asks without need. peer.Client then keeps the connections open, which
// matters because the handshakes with a distant voter take longer than an inquiry can wait.
const keepOpenInterval = 3 * time.Second

// answer is what one voter knows about this node's registration.
type answer struct {
	voter        string // a UUID
	registration uint64 // that of the question, or 0 if the voter has not responded
	isReplaced   bool
}

// tally decides from the voters' answers whether work may continue. It does no I/O and reads no clock.
type tally struct {
	timing lease.Inquiry
	voters int
	// now counts ticks instead of reading a clock. A process that stalls misses ticks, so the time in which it could
	// neither ask nor listen does not count against it.
	now        time.Duration
	answeredAt map[string]time.Duration // by voter
	isReplaced bool
}

func (t *tally) record(a answer) {
	t.answeredAt[a.voter] = t.now
	t.isReplaced = t.isReplaced || a.isReplaced
}

// allowsWork reports whether no voter knows of a replacement, and a majority answers or still has time to.
func (t *tally) allowsWork() bool {
	fresh := 0
	for _, at := range t.answeredAt {
		if t.now-at < t.timing.AnswerLifetime {
			fresh++
		}
	}
	// Two voters commit nothing unless both store it, so either knows of every replacement.
	hasQuorum := 2*fresh > t.voters || (t.voters == 2 && fresh == 1)
	return !t.isReplaced && (hasQuorum || t.now < t.timing.Timeout)
}

// inquirer asks the voters, one question at a time for each. A question outlives the inquiry that has sent it, because
// canceling it would close its connection.
type inquirer struct {
	*Manager
	client  *peer.Client // has its own connections, which no other call can occupy
	askers  sync.WaitGroup
	answers chan answer
	pending map[string]bool // the voters whose answer has not been received
}

// RunInquiries asks the voters whenever this node has work and its lease is late, until ctx is canceled.
func (m *Manager) RunInquiries(ctx context.Context) error {
	changed, unsubscribe := m.ClusterChanged.Subscribe()
	defer unsubscribe()
	q := inquirer{Manager: m, client: peer.NewClient(m.Port), answers: make(chan answer), pending: map[string]bool{}}
	defer q.client.Close()
	defer q.askers.Wait()
	keepOpen := time.NewTicker(keepOpenInterval)
	defer keepOpen.Stop()
	for ctx.Err() == nil {
		var due <-chan time.Time
		registration := m.Ownership.Registration()
		if timing, needed := m.Leases.NextInquiry(registration); needed && timing.Wait <= 0 && m.Ownership.HasWork() {
			q.inquire(ctx, registration, timing)
			continue
		} else if needed {
			due = time.After(max(timing.Wait, inquiryInterval))
		}
		select {
		case <-keepOpen.C:
			if m.Ownership.HasWork() {
				q.ask(ctx, registration)
			}
		case a := <-q.answers:
			delete(q.pending, a.voter)
		case <-due:
		case <-changed:
		case <-ctx.Done():
		}
	}
	return nil
}

// inquire keeps asking the voters until the lease is renewed or the work has ended.
func (q *inquirer) inquire(ctx context.Context, registration uint64, timing lease.Inquiry) {
	ticker := time.NewTicker(inquiryInterval)
	defer ticker.Stop()
	t := tally{timing: timing, voters: len(q.Store.Servers()), answeredAt: make(map[string]time.Duration)}
	for q.ask(ctx, registration); t.allowsWork(); {
		select {
		case a := <-q.answers:
			if delete(q.pending, a.voter); a.registration == registration {
				t.record(a)
			}
		case <-ticker.C:
			t.now += inquiryInterval
			q.ask(ctx, registration)
		case <-ctx.Done():
			return
		}
		if next, needed := q.Leases.NextInquiry(registration); !needed || next.Wait > 0 {
			return
		}
	}
	q.Leases.EndRideThrough()
	wakeup.Wait(ctx, ticker.C) // If the lease is still valid, the next inquiry would follow immediately.
}

// ask sends the question to each voter that has none pending, which may include this node.
func (q *inquirer) ask(ctx context.Context, registration uint64) {
	for _, voter := range q.Store.Servers() {
		if q.pending[voter.UUID] {
			continue
		}
		q.pending[voter.UUID] = true
		q.askers.Go(func() {
			select {
			case q.answers <- q.askVoter(ctx, voter, peer.Registration{Node: q.Self.ID, Index: registration}):
			case <-ctx.Done():
			}
		})
	}
}

func (q *inquirer) askVoter(ctx context.Context, voter raftstore.Server, question peer.Registration) answer {
	if voter.UUID == q.Self.UUID {
		return answer{voter.UUID, question.Index, q.IsReplaced(question)}
	}
	isReplaced, err := q.client.IsReplaced(ctx, q.Peers.ServerAddr(voter), question)
	// A voter of release 0.1.0 refuses the question. That still shows that this node is not cut off from it.
	if err != nil && !errors.Is(err, topology.ErrInvalid) {
		return answer{voter: voter.UUID}
	}
	return answer{voter.UUID, question.Index, isReplaced}
}

// IsReplaced implements peer.Handler. It includes the entries that this node has stored but not applied: the leader
// may have committed them, and a successor may be at work before this node learns that.
func (m *Manager) IsReplaced(r peer.Registration) bool {
	return m.Store.LoggedTopology().HasEnded(r.Node, r.Index)
}
