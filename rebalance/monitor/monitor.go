// Package monitor collects the load of all nodes on the leader. It is not public API.
//
// Suppose that partition-3 gets busy. Its primary counts the requests in a load.Meter. The leader's [Monitor] takes
// that count in its next round, and wakes the planner. The other nodes fetch a summary when an operator asks them.
package monitor

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

const (
	// firstSampleDelay keeps the first samples of a new leader out of the failover that usually precedes them.
	firstSampleDelay = time.Second
	// sampleTimeout is how long a round waits for the sample of one node.
	sampleTimeout = 2 * time.Second
)

// Monitor keeps an estimate of the cluster's load while this node is the Raft leader. It is safe for concurrent use.
type Monitor struct {
	Config *config.Config
	Meter  *load.Meter
	Store  *raftstore.Store
	Client *peer.Client
	// ClusterChanged signals a possible change of leadership.
	ClusterChanged *wakeup.Set
	// Updated is called after each round.
	Updated func()

	current   atomic.Pointer[termEstimate]
	summaries *summaryCache
}

// Init prepares a Monitor whose exported fields are set. Call it once, before the other methods.
func (m *Monitor) Init() { m.summaries = newSummaryCache(m.fetchLoadSummary) }

// FetchSummaries sends the requests of RecentSummary until ctx is done.
func (m *Monitor) FetchSummaries(ctx context.Context) error { return m.summaries.Run(ctx) }

// termEstimate is an estimate, and the Raft term in which this node has made it.
type termEstimate struct {
	term     uint64
	estimate *load.Estimate
}

// Estimate returns the current estimate. It is nil if this node is not the leader, or has not finished a round yet.
func (m *Monitor) Estimate() *load.Estimate {
	term, _ := m.Store.Leading()
	if current := m.current.Load(); current != nil && current.term == term {
		return current.estimate
	}
	return nil
}

// Run takes samples during each term in which this node leads, until ctx is done.
func (m *Monitor) Run(ctx context.Context) error {
	changed, unsubscribe := m.ClusterChanged.Subscribe()
	defer unsubscribe()
	for ctx.Err() == nil {
		if term, isLeading := m.Store.Leading(); isLeading {
			m.sampleDuring(ctx, term)
		} else {
			wakeup.Wait(ctx, changed)
		}
	}
	return nil
}

// sampleDuring runs a round every load.SampleInterval, until it finds that the term has ended.
func (m *Monitor) sampleDuring(ctx context.Context, term uint64) {
	defer m.current.Store(nil)
	estimate := new(load.Estimate)
	previous := time.Now().Add(firstSampleDelay - load.SampleInterval)
	for wakeup.Sleep(ctx, time.Until(previous.Add(load.SampleInterval))) {
		if current, _ := m.Store.Leading(); current != term {
			return
		}
		now, t := time.Now(), m.Store.Topology()
		if t.Bootstrapped() {
			estimate = estimate.Next(t, m.takeSamples(ctx, t), now.Sub(previous))
			m.current.Store(&termEstimate{term: term, estimate: estimate})
			m.Updated()
		}
		previous = now
	}
}

// takeSamples returns the sample of each active node that responds in time, by node ID.
func (m *Monitor) takeSamples(ctx context.Context, t *topology.Topology) map[string]load.Sample {
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	samples := map[string]load.Sample{m.Config.NodeID: m.Meter.Take()}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for _, n := range t.Nodes {
		if n.State != topology.NodeActive || n.ID == m.Config.NodeID {
			continue
		}
		calls.Go(func() {
			if sample, err := m.Client.TakeLoad(ctx, n.RaftAddr); err == nil { // The estimate tolerates gaps.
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
func (m *Monitor) TakeLoad() load.Sample { return m.Meter.Take() }

// RecentSummary returns the leader's summary, or nil if it has not provided one recently.
func (m *Monitor) RecentSummary(ctx context.Context) *load.Summary {
	if m.Store.IsLeader() {
		return m.summaries.Get(ctx, summaryTimeout) // It only computes, and a busy leader's scrapes need the load most.
	}
	return m.summaries.Get(ctx, summaryWait)
}

// fetchLoadSummary returns the summary of the leader, which may be this node.
func (m *Monitor) fetchLoadSummary(ctx context.Context) (*load.Summary, error) {
	if _, addr := m.Store.Leader(); addr != "" && !m.Store.IsLeader() {
		return m.Client.LoadSummary(ctx, addr)
	}
	return m.LoadSummary()
}

// LoadSummary implements peer.Handler.
func (m *Monitor) LoadSummary() (*load.Summary, error) {
	estimate := m.Estimate()
	if estimate == nil {
		return nil, fsm.OutcomeUnavailable.Errorf("node %s is not a leader that has measured the load", m.Config.NodeID)
	}
	return rebalance.SummarizeLoad(m.Store.Topology(), m.Config.Settings, estimate), nil
}
