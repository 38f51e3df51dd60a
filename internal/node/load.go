package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

const (
	// firstSampleDelay keeps the first samples of a new leader out of the failover that usually precedes them.
	firstSampleDelay = time.Second
	// sampleTimeout is how long a round waits for the sample of one node.
	sampleTimeout = 2 * time.Second
)

// loadMonitor keeps an estimate of the cluster's load while this node is the Raft leader. It is safe for concurrent
// use.
type loadMonitor struct {
	self   string // this node's ID
	meter  *load.Meter
	store  *raftstore.Store
	client *peer.Client
	// clusterChanged signals a possible change of leadership.
	clusterChanged *wakeup.Set
	// updated is called after each round.
	updated func()

	current atomic.Pointer[termEstimate]
}

// termEstimate is an estimate, and the Raft term in which this node has made it.
type termEstimate struct {
	term     uint64
	estimate *load.Estimate
}

// Estimate returns the current estimate. It is nil if this node is not the leader, or has not finished a round yet.
func (l *loadMonitor) Estimate() *load.Estimate {
	term, _ := l.store.Leading()
	if current := l.current.Load(); current != nil && current.term == term {
		return current.estimate
	}
	return nil
}

// Run takes samples during each term in which this node leads, until ctx is done.
func (l *loadMonitor) Run(ctx context.Context) error {
	changed, unsubscribe := l.clusterChanged.Subscribe()
	defer unsubscribe()
	for ctx.Err() == nil {
		if term, isLeading := l.store.Leading(); isLeading {
			l.sampleDuring(ctx, term)
		} else {
			wakeup.Wait(ctx, changed)
		}
	}
	return nil
}

// sampleDuring runs a round every load.SampleInterval, until it finds that the term has ended.
func (l *loadMonitor) sampleDuring(ctx context.Context, term uint64) {
	defer l.current.Store(nil)
	estimate := new(load.Estimate)
	previous := time.Now().Add(firstSampleDelay - load.SampleInterval)
	for wakeup.Sleep(ctx, time.Until(previous.Add(load.SampleInterval))) {
		if current, _ := l.store.Leading(); current != term {
			return
		}
		now, t := time.Now(), l.store.Topology()
		if t.Bootstrapped() {
			estimate = estimate.Next(t, l.takeSamples(ctx, t), now.Sub(previous))
			l.current.Store(&termEstimate{term: term, estimate: estimate})
			l.updated()
		}
		previous = now
	}
}

// takeSamples returns the sample of each active node that responds in time, by node ID.
func (l *loadMonitor) takeSamples(ctx context.Context, t *topology.Topology) map[string]load.Sample {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	samples := map[string]load.Sample{l.self: l.meter.Take()}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, n := range t.Nodes {
		if n.State != topology.NodeActive || n.ID == l.self {
			continue
		}
		calls.Go(func() {
			if sample, err := l.client.TakeLoad(ctx, n.RaftAddr); err == nil { // The estimate tolerates gaps.
				mu.Lock()
				defer mu.Unlock()
				samples[n.ID] = sample
			}
		})
	}
	calls.Wait()
	return samples
}

// TakeLoad implements peer.Handler.
func (m *member) TakeLoad() load.Sample { return m.ownership.Meter().Take() }
