package node

// This file finds nodes whose topologies differ although they have applied the same Raft log. It only reports.
//
// Suppose that node-3 runs a build that applies one entry differently. Each node waits for a random time, and then asks
// all others for their checksums, unless one of them has asked it during that wait. It finds that node-3 differs at an
// index that they have in common, and tells every node. The report expires unless later rounds repeat it.
//
// A round thus costs one call for each node, and depends on nothing that a fork could affect. Gossip lists the nodes,
// and neither the leader nor the log takes part. The leader may therefore be the wrong node, or have a release that
// computes no checksums.

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// minCrosscheckWait is the shortest wait before a round. The longest is twice that.
const minCrosscheckWait = 10 * time.Second

// forkReportLifetime outlasts a round in which the nodes have no index in common.
const forkReportLifetime = 45 * time.Second

// forkReport is a result of health.FindFork, and the time at which this node has learned it.
type forkReport struct {
	text string
	at   time.Time
}

// runCrosschecks starts a round whenever no other node has done so for a while, until ctx is done.
func (m *member) runCrosschecks(ctx context.Context) error {
	for wakeup.Sleep(ctx, minCrosscheckWait+rand.N(minCrosscheckWait)) { //#nosec G404 -- it only spreads the rounds
		if !m.wasCrosschecked.Load() {
			if fork := health.FindFork(m.compareAll(ctx, "")); fork != "" {
				m.compareAll(ctx, fork)
			}
		}
		m.wasCrosschecked.Store(false)
	}
	return nil
}

// compareAll calls compare on all live nodes at the same moment. A node that fails, or whose release lacks that call,
// has no checksums in the result.
func (m *member) compareAll(ctx context.Context, fork string) []health.NodeChecksums {
	members := m.gossip.Members()
	nodes := make([]health.NodeChecksums, len(members))
	var calls sync.WaitGroup
	for i, other := range members {
		nodes[i].ID = other.NodeID
		if other.UUID == m.record.UUID {
			calls.Go(func() { nodes[i].Checksums = m.compare(fork) })
		} else if other.State == topology.MemberAlive {
			calls.Go(func() { nodes[i].Checksums, _ = m.client.Compare(ctx, other.RaftAddr, fork) })
		}
	}
	calls.Wait()
	return nodes
}

// compare returns this node's checksums. It also records the fork that the caller has found, unless that is "".
func (m *member) compare(fork string) topology.Checksums {
	m.wasCrosschecked.Store(true)
	if fork != "" {
		m.logger.Error("the topology differs between nodes; see clusterkit status", "fork", fork)
		m.lastFork.Store(&forkReport{text: fork, at: time.Now()})
	}
	return m.store.Checksums()
}

// fork returns what a recent round has found, or "".
func (s *memberSlot) fork() string {
	if m := s.Load(); m != nil {
		if report := m.lastFork.Load(); report != nil && time.Since(report.at) < forkReportLifetime {
			return report.text
		}
	}
	return ""
}
