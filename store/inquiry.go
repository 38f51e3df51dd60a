package store

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// The inquiry
//
// A node that has restarted asks its witnesses whether its volume is an old one. Suppose that node-1, node-2 and node-3
// have a partition, and that all of five nodes crash:
//
//  1. Node-1 returns with node-4 and node-5, which makes a quorum. It becomes the primary, but its hook waits, so it
//     serves no call and no copy. The partition could accept no write anyway.
//  2. Node-4 becomes a learner. Its answer proves nothing, because it never had the partition.
//  3. Node-2 returns, and answers. Node-1 gives node-3 a second to do so too, unless that has passed.
//  4. Node-1 serves the partition, or reports a loss of data, and node-2 takes over.
//
// Kafka's KIP-966 does not trust the last replica alone either. An operator can end the wait; see EndWait.

const (
	// witnessTimeout is how long after its registration a node waits for more witnesses than it needs.
	witnessTimeout = time.Second
	// minAskInterval and maxAskInterval bound the pause after a witness has not responded.
	minAskInterval, maxAskInterval = 20 * time.Millisecond, 500 * time.Millisecond
)

// evidence is what an inquiry has found so far.
type evidence struct {
	// isOld is true if a witness has heard a later bookmark. No partition may be served then.
	isOld bool
	// hasStopped is true if DataDir says that the last process has stopped cleanly.
	hasStopped bool
	// registeredAt is the Raft index of this process's first registration, or 0.
	registeredAt uint64
	// isOverdue is true once witnessTimeout has passed since then.
	isOverdue bool
	// answers has the Held partitions of each witness that has answered.
	answers map[string][]int
	// promoted has the partitions for which an operator has ended the wait.
	promoted map[int]bool
}

// awaited returns the nodes whose answers the replica of p on a node waits for. Without any, it may be the primary.
func (e *evidence) awaited(t *topology.Topology, p *topology.Partition, nodeID string) (awaited []string) {
	if p.Replica(nodeID) == nil || e.promoted[p.Index] {
		return nil
	}
	needsWitness := e.needsWitness(t, p, nodeID)
	hasWitness := slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
		held, hasAnswered := e.answers[r.Node]
		return hasAnswered && (!r.Emptied || slices.Contains(held, p.Index))
	})
	for _, r := range p.Replicas {
		if _, hasAnswered := e.answers[r.Node]; hasAnswered || r.Node == nodeID {
			continue
		}
		mayAnswerSoon := !e.isOverdue && (needsWitness || t.Active(r.Node))
		isNeeded := needsWitness && !hasWitness && !r.Emptied && !t.Node(r.Node).Abandoned
		if mayAnswerSoon || isNeeded {
			awaited = append(awaited, r.Node)
		}
	}
	return awaited
}

// needsWitness reports whether the cluster relies on a replica that may be old, although another should have its data.
func (e *evidence) needsWitness(t *topology.Topology, p *topology.Partition, nodeID string) bool {
	own := p.Replica(nodeID)
	isReliedOn := own.State == topology.ReplicaInSync || own.UpToDate
	isLossAccepted := p.LossIndex >= e.registeredAt // by a promotion, a removal or a recovery
	// A snapshot may show the clean stop of an earlier process. The cluster then marks the replica as unverified, and
	// passes that mark to the others when the replica wins. It marks none on a node with tables.
	isUnverified := func(r topology.Replica) bool { return r.Unverified }
	hasStopped := e.hasStopped && !t.Node(nodeID).HasTables && !slices.ContainsFunc(p.Replicas, isUnverified)
	return isReliedOn && t.MinInSyncReplicas(p) > 1 && !isLossAccepted && !hasStopped
}

// inquiry has the state of a node's questions about its own volume. It is safe for concurrent use.
type inquiry struct {
	// isClosed is true once no partition waits, and DataDir knows that.
	isClosed atomic.Bool
	changed  wakeup.Set

	mu       sync.Mutex
	evidence *evidence // nil if no partition waits
}

// begin makes all partitions wait. It precedes the node's first hook.
func (q *inquiry) begin(hasStopped bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.evidence = &evidence{hasStopped: hasStopped, answers: make(map[string][]int), promoted: make(map[int]bool)}
}

func (q *inquiry) end() {
	defer q.changed.Wake()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.evidence = nil
}

// view calls f under the lock, unless the inquiry has ended.
func (q *inquiry) view(f func(*evidence)) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.evidence != nil {
		f(q.evidence)
	}
}

// update is like view, but f may change the evidence.
func (q *inquiry) update(f func(*evidence)) {
	q.view(f)
	q.changed.Wake()
}

// waits reports whether a node's replica of any of the given partitions must not serve as the primary yet.
func (q *inquiry) waits(t *topology.Topology, nodeID string, partitions ...*topology.Partition) (waits bool) {
	q.view(func(e *evidence) {
		lacksAnswer := func(p *topology.Partition) bool { return len(e.awaited(t, p, nodeID)) > 0 }
		waits = e.isOld || e.registeredAt == 0 || slices.ContainsFunc(partitions, lacksAnswer)
	})
	return waits
}

// inquirer runs the store's inquiry.
type inquirer struct{ *Store }

// awaitWitness returns when the node may serve a partition as its primary. It fails only if ctx ends.
func (s inquirer) awaitWitness(ctx context.Context, index int) error {
	return s.awaitInquiry(ctx, func(t *topology.Topology) bool {
		return !s.witness.inquiry.waits(t, s.host.ID(), t.Partitions[index])
	})
}

// awaitInquiry calls isDone now and after each change of the evidence or the topology, until it returns true.
func (s inquirer) awaitInquiry(ctx context.Context, isDone func(*topology.Topology) bool) error {
	found, unsubscribe := s.witness.inquiry.changed.Subscribe()
	defer unsubscribe()
	published, unsubscribe := s.ownership.Subscribe()
	defer unsubscribe()
	for !isDone(s.ownership.Topology()) {
		select {
		case <-found:
		case <-published:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// askWitnesses runs the inquiry. It reports a loss of data if the database is older than another node remembers.
func (s inquirer) askWitnesses() {
	if doubted := s.witness.snapshot().Doubted; doubted != (stamp{}) {
		isOld, err := s.inquire(doubted)
		if err != nil {
			return
		}
		if isOld {
			_ = s.bookmarks.distrust(s.lifetime) // The node serves nothing from here on. A probe does what has failed.
		}
		s.witness.inquiry.end()
		// The next process must not ask about that bookmark once a witness has heard a later one.
		for s.witness.setDoubted(stamp{}); s.bookmarks.rewriteRecord(s.lifetime) != nil; {
			if !wakeup.Sleep(s.lifetime, probeInterval) {
				return
			}
		}
	}
	s.witness.inquiry.isClosed.Store(true)
	s.witness.advanced.Wake()
}

// inquire collects evidence until a witness objects, or no partition waits. It fails only if the node stops.
//
// It begins before the node has registered, so that an old volume usually never wins an election.
func (s inquirer) inquire(doubted stamp) (isOld bool, err error) {
	ctx, cancel := context.WithCancel(s.lifetime)
	defer cancel()
	q := &s.witness.inquiry
	s.goroutines.Go(func() { s.timeInquiry(ctx) })
	asked := make(map[string]bool)
	err = s.awaitInquiry(ctx, func(t *topology.Topology) bool {
		for _, nodeID := range witnessesOf(t, s.host.ID()) {
			if !asked[nodeID] {
				asked[nodeID] = true
				s.goroutines.Go(func() { s.ask(ctx, nodeID, doubted) })
			}
		}
		q.view(func(e *evidence) { isOld = e.isOld })
		return isOld || !q.waits(t, s.host.ID(), t.Partitions...)
	})
	return isOld, err
}

// timeInquiry sets the fields of the evidence that depend on the node's registration.
func (s inquirer) timeInquiry(ctx context.Context) {
	var registeredAt uint64
	err := s.ownership.WaitUntil(ctx, func() (bool, error) {
		registeredAt = s.ownership.Registration()
		return registeredAt != 0, nil
	})
	if err != nil {
		return
	}
	s.witness.inquiry.update(func(e *evidence) { e.registeredAt = registeredAt })
	if wakeup.Sleep(ctx, witnessTimeout) {
		s.witness.inquiry.update(func(e *evidence) { e.isOverdue = true })
	}
}

// ask repeats the question to one witness until it answers, or ctx is done.
func (s inquirer) ask(ctx context.Context, nodeID string, doubted stamp) {
	answer, err := courier(s).callWitness(ctx, nodeID, witnessRequest{Doubted: doubted})
	for failures := 1; err != nil; failures++ {
		if !wakeup.Sleep(ctx, wakeup.Backoff(failures, minAskInterval, maxAskInterval)) {
			return
		}
		answer, err = courier(s).callWitness(ctx, nodeID, witnessRequest{Doubted: doubted})
	}
	s.witness.inquiry.update(func(e *evidence) {
		e.answers[nodeID] = answer.Held
		e.isOld = e.isOld || answer.isAheadOf(doubted)
	})
}
