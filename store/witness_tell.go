package store

import (
	"context"
	"time"

	"golang.org/x/time/rate"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// Telling the witnesses
//
// The stamps on the links are not enough: two followers exchange no changes, and the last change precedes the bookmark
// that covers it. So a node also sends each new bookmark to each witness, and its current one to a witness that is new
// or has returned. An idle cluster sends nothing.

const (
	// tellRate and tellBurst limit the connections per second that a node opens for that.
	tellRate, tellBurst = 20, 100
	// tellRetryInterval is the pause after a witness has not responded.
	tellRetryInterval = time.Second
)

// registration is one period in which a node is active.
type registration struct {
	nodeID     string
	stateIndex uint64
}

// tellWitnesses runs tellWitness for each active witness, until the node stops.
func (s courier) tellWitnesses() {
	limiter := rate.NewLimiter(tellRate, tellBurst)
	var followed *topology.Topology
	var running map[registration]context.CancelFunc
	_ = s.ownership.WaitUntil(s.lifetime, func() (bool, error) {
		t := s.ownership.Topology()
		if t == followed || !s.isRegisteredIn(t) {
			return false, nil
		}
		s.witness.follow(t, s.host.ID())
		next := make(map[registration]context.CancelFunc)
		for _, nodeID := range witnessesOf(t, s.host.ID()) {
			r := registration{nodeID: nodeID, stateIndex: t.Node(nodeID).StateIndex}
			if cancel := running[r]; cancel != nil {
				next[r] = cancel
				delete(running, r)
			} else if t.Active(nodeID) {
				ctx, cancel := context.WithCancel(s.lifetime)
				next[r] = cancel
				s.goroutines.Go(func() { s.tellWitness(ctx, nodeID, limiter) })
			}
		}
		for _, cancel := range running {
			cancel()
		}
		followed, running = t, next
		return false, nil
	})
}

// tellWitness keeps one witness current, until ctx is done.
func (s courier) tellWitness(ctx context.Context, nodeID string, limiter *rate.Limiter) {
	advanced, unsubscribe := s.witness.advanced.Subscribe()
	defer unsubscribe()
	for told := (stamp{}); ctx.Err() == nil; {
		if own := s.ownStamp(); own == told || own == (stamp{}) {
			wakeup.Wait(ctx, advanced)
			continue
		}
		if limiter.Wait(ctx) != nil {
			return
		}
		own := s.ownStamp()
		if _, err := s.callWitness(ctx, nodeID, witnessRequest{Told: own}); err == nil {
			told = own
		} else {
			wakeup.Sleep(ctx, tellRetryInterval)
		}
	}
}
