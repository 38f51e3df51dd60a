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

// answer is what one voter knows about this node's registration.
type answer struct {
	voter      string // a UUID
	isReplaced bool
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

// RunInquiries asks the voters whenever this node has work and its lease is late, until ctx is canceled.
func (m *Manager) RunInquiries(ctx context.Context) error {
	changed, unsubscribe := m.ClusterChanged.Subscribe()
	defer unsubscribe()
	for ctx.Err() == nil {
		registration := m.Ownership.Registration()
		switch timing, needed := m.Leases.NextInquiry(registration); {
		case !needed:
			wakeup.Wait(ctx, changed)
		case timing.Wait > 0 || !m.Ownership.HasWork():
			wakeup.Sleep(ctx, max(timing.Wait, inquiryInterval))
		default:
			m.inquire(ctx, registration, timing)
		}
	}
	return nil
}

// inquire keeps asking the voters until the lease is renewed or the work has ended.
func (m *Manager) inquire(ctx context.Context, registration uint64, timing lease.Inquiry) {
	var askers sync.WaitGroup
	defer askers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	voters, answers := m.Store.Servers(), make(chan answer)
	question := peer.Registration{Node: m.Self.ID, Index: registration}
	for _, voter := range voters {
		askers.Go(func() { m.keepAsking(ctx, voter, question, answers) })
	}
	ticker := time.NewTicker(inquiryInterval)
	defer ticker.Stop()
	t := tally{timing: timing, voters: len(voters), answeredAt: make(map[string]time.Duration)}
	for t.allowsWork() {
		select {
		case a := <-answers:
			t.record(a)
		case <-ticker.C:
			t.now += inquiryInterval
		case <-ctx.Done():
			return
		}
		if next, needed := m.Leases.NextInquiry(registration); !needed || next.Wait > 0 {
			return
		}
	}
	m.Leases.EndRideThrough()
	wakeup.Wait(ctx, ticker.C) // If the lease is still valid, the next inquiry would follow immediately.
}

// keepAsking passes on the answers of one voter, which may be this node, until ctx is done.
func (m *Manager) keepAsking(
	ctx context.Context, voter raftstore.Server, question peer.Registration, answers chan<- answer,
) {
	for ok := true; ok; ok = wakeup.Sleep(ctx, inquiryInterval) {
		var err error
		a := answer{voter: voter.UUID}
		if voter.UUID == m.Self.UUID {
			a.isReplaced = m.IsReplaced(question)
		} else {
			a.isReplaced, err = m.Client.IsReplaced(ctx, m.Peers.ServerAddr(voter), question)
		}
		// A voter of release 0.1.0 refuses the question. That still shows that this node is not cut off from it.
		if err != nil && !errors.Is(err, topology.ErrInvalid) {
			continue
		}
		select {
		case answers <- a:
		case <-ctx.Done():
		}
	}
}

// IsReplaced implements peer.Handler. It includes the entries that this node has stored but not applied: the leader
// may have committed them, and a successor may be at work before this node learns that.
func (m *Manager) IsReplaced(r peer.Registration) bool {
	return m.Store.LoggedTopology().HasEnded(r.Node, r.Index)
}
