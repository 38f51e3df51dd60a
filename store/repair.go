package store

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// Repairs
//
// Suppose that the databases of both followers fail for a moment, and miss change 6. That write fails, and takes
// neither out, because the primary could be the faulty one. The followers have every acknowledged write, so they are in
// sync. But the replicas differ, and change 6 would vanish in the next failover, unless a read has resent it.
//
// So after a failed send, and whenever a partition has changed in the topology, the primary compares positions with its
// followers. It takes out one that differs, without blame, and that replica catches up or copies like any other. The
// next one follows when the partition can spare it. While nothing of that kind happens, it sends no message.

const (
	// compareInterval is the pause between two comparisons.
	compareInterval = time.Second
	// arrivalTimeout is how long a follower waits for the changes that were in flight when the primary asked.
	arrivalTimeout = time.Second
	// compareTimeout limits a comparison, and the commits that follow it.
	compareTimeout = 3 * time.Second
	// quietPeriod is how long a follower's backend must not have failed before its repair begins.
	quietPeriod = 2 * time.Second
	// maxConcurrentCommits lets the repairs of many partitions begin together.
	maxConcurrentCommits = 64
)

// compareRequest asks a follower how its replicas compare with the primary's. The response is a map[int]standing.
type compareRequest struct {
	Version        uint64 // of the primary's topology
	PartitionCount int
	Targets        map[int]target // by partition
}

// target is the state of a primary.
type target struct {
	Epoch uint64
	At    position
}

// standing is how a follower compares with its primary. Of those that differ, the cheapest repair comes first.
type standing uint8

const (
	standingUnclear standing = iota // it has not responded, is still applying changes, or its backend fails
	standingEqual
	standingHasGap // a catch-up may repair it
	standingNeedsCopy
)

// standingTo compares a follower with its primary. The primary may have made further changes since.
func (p *partition) standingTo(primary target) standing {
	have := p.progressForReturn().in(primary.Epoch)
	switch {
	case p.isAssumed:
		return standingUnclear
	case !have.isKnown:
		return standingNeedsCopy
	case !have.isExact():
		return standingHasGap
	case have.complete.Epoch == primary.Epoch && !primary.At.isAfter(have.complete):
		return standingEqual
	case !p.isIdle(): // It may be applying the missing changes, or those of a former primary.
		return standingUnclear
	case have.complete == primary.At:
		return standingEqual
	case primary.At.isAfter(have.complete):
		return standingHasGap
	}
	return standingNeedsCopy // It has a change of a former primary, which this one lacks.
}

// repairer compares the store's replicas with their followers, and begins repairs.
type repairer struct{ *Store }

// serveComparison responds to one compareRequest.
func (s repairer) serveComparison(ctx context.Context, conn net.Conn) error {
	var request compareRequest
	if err := json.NewDecoder(io.LimitReader(conn, maxExchangeBytes)).Decode(&request); err != nil {
		return err
	}
	waitCtx, cancel := context.WithTimeout(ctx, arrivalTimeout)
	defer cancel()
	// From that version on, the node refuses the changes of former primaries, so an equal replica stays equal.
	if err := s.ownership.WaitVersion(waitCtx, request.Version); err != nil {
		return err
	}
	if err := s.awaitPartitions(waitCtx, request.PartitionCount); err != nil {
		return err
	}
	standings := make(map[int]standing)
	for index, primary := range request.Targets {
		if index < 0 || index >= request.PartitionCount {
			return errMalformed
		}
		_ = s.await(waitCtx, index, func(p *partition) bool { // After the timeout, the last standing counts.
			if p.minPartitions <= request.PartitionCount { // Otherwise the node is splitting its data.
				standings[index] = p.standingTo(primary)
			}
			return standings[index] == standingEqual
		})
		if standings[index] != standingEqual && s.calls.hasFailedSince(index, time.Now().Add(-quietPeriod)) {
			standings[index] = standingUnclear // A repair would fail now, and could leave the wrong follower in sync.
		}
	}
	return respond(conn, standings)
}

// occasion has everything that can make followers differ from their primary. It changes before they do.
type occasion struct {
	partitionVersion uint64
	failedSends      uint64
	newSeries        uint64 // see partition.newSeries
}

// comparison is the question whether the followers of one partition equal this node.
type comparison struct {
	target
	occasion  occasion
	standings map[string]standing // of the in-sync followers, by node ID
	unsettled []*failedChange     // those that are safe if all followers are equal
}

// repairFollowers runs until the node stops.
func (s repairer) repairFollowers() {
	agreed := make(map[int]occasion) // the last one after which all followers of a partition were equal
	for wakeup.Sleep(s.lifetime, compareInterval) {
		t := s.ownership.Topology()
		due := s.dueComparisons(t, agreed)
		s.compare(t, due)
		for index, c := range due {
			if c.isUnanimous() {
				agreed[index] = c.occasion
				s.settle(c.unsettled)
			}
		}
		s.beginRepairs(t, due)
	}
}

func (c *comparison) isUnanimous() bool {
	for _, found := range c.standings {
		if found != standingEqual {
			return false
		}
	}
	return true
}

// dueComparisons returns those of the partitions that this node leads, whose followers may differ, and that could spare
// one of them.
func (s repairer) dueComparisons(t *topology.Topology, agreed map[int]occasion) map[int]*comparison {
	due, failedSends := make(map[int]*comparison), s.links.failures.Load()
	for _, known := range t.Partitions {
		if known.Primary != s.host.ID() {
			continue
		}
		p, c := s.lockPartition(known.Index), comparison{}
		// A primary without a position names a new one, but not while it loads the partition.
		isLeading := p.promotedIn == known.Epoch && p.epoch == known.Epoch && (p.progress.isExact() || !p.isBusy())
		if isLeading {
			c.target = target{Epoch: known.Epoch, At: p.lead(known.Epoch)}
			c.occasion = occasion{partitionVersion: known.Version, failedSends: failedSends, newSeries: p.newSeries}
			if agreed[known.Index] != c.occasion {
				c.unsettled = p.numberedChangesLocked(known)
			}
		}
		s.mu.Unlock()
		if !isLeading || agreed[known.Index] == c.occasion {
			continue
		}
		c.standings = make(map[string]standing)
		for i := range known.Replicas {
			if r := &known.Replicas[i]; r.Node != known.Primary && r.State == topology.ReplicaInSync {
				c.standings[r.Node] = standingUnclear
				if canSpare(t, known, r.Node) {
					due[known.Index] = &c
				}
			}
		}
	}
	return due
}

// compare asks each follower once, and fills in the standings.
func (s repairer) compare(t *topology.Topology, due map[int]*comparison) {
	targetsByNode := make(map[string]map[int]target)
	for index, c := range due {
		for nodeID := range c.standings {
			if targetsByNode[nodeID] == nil {
				targetsByNode[nodeID] = make(map[int]target)
			}
			targetsByNode[nodeID][index] = c.target
		}
	}
	ctx, cancel := context.WithTimeout(s.lifetime, compareTimeout)
	defer cancel()
	var requests sync.WaitGroup
	var mu sync.Mutex
	for nodeID, targets := range targetsByNode {
		requests.Go(func() {
			request := compareRequest{Version: t.Version, PartitionCount: len(t.Partitions), Targets: targets}
			var standings map[int]standing
			if s.request(ctx, nodeID, compareProtocol, request, &standings) != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			for index := range targets {
				due[index].standings[nodeID] = standings[index]
			}
		})
	}
	requests.Wait()
}

// canSpare reports whether p can do without a follower, without refusing writes or ending a move or a split.
func canSpare(t *topology.Topology, p *topology.Partition, nodeID string) bool {
	isMoveTarget := p.Move != nil && p.Move.To == nodeID
	return !isMoveTarget && t.Splitting == nil && t.CanSpare(p, nodeID, topology.AbsenceStop)
}

// followerToRepair returns the replica to take out next, or nil. The writes then depend on the other followers, so
// enough of them must have responded, and have a backend that works.
func followerToRepair(t *topology.Topology, p *topology.Partition, standings map[string]standing) *topology.Replica {
	var chosen *topology.Replica
	working := 1 // the primary
	for i := range p.Replicas {
		r := &p.Replicas[i]
		found := standings[r.Node]
		if found == standingUnclear {
			continue
		}
		working++
		if found != standingEqual && canSpare(t, p, r.Node) && (chosen == nil || found < standings[chosen.Node]) {
			chosen = r
		}
	}
	if working <= t.MinInSyncReplicas(p) {
		return nil
	}
	return chosen
}

// beginRepairs takes out one follower that differs in each partition that has not changed since the comparison. After a
// failure, the next comparison tries again.
func (s repairer) beginRepairs(compared *topology.Topology, comparisons map[int]*comparison) {
	ctx, cancel := context.WithTimeout(s.lifetime, compareTimeout)
	defer cancel()
	var commits errgroup.Group
	commits.SetLimit(maxConcurrentCommits)
	for index, c := range comparisons {
		t := s.ownership.Topology()
		p := t.Partitions[index]
		hasLostData := !s.isRegisteredIn(t) // The followers are the sound replicas then.
		if p.Version != compared.Partitions[index].Version || hasLostData {
			continue
		}
		if r := followerToRepair(t, p, c.standings); r != nil {
			commits.Go(func() error { return s.takeOut(ctx, p, r) })
		}
	}
	_ = commits.Wait()
}

// takeOut makes a follower catch up or copy, and blames no node.
func (s repairer) takeOut(ctx context.Context, p *topology.Partition, r *topology.Replica) error {
	err := s.host.Operate(ctx, fsm.MarkReplica{
		Partition: p.Index, Epoch: p.Epoch, Node: r.Node, Session: r.Session, KeepsMinimum: true, Transient: true,
	})
	if err == nil {
		s.logger.Info("replica may differ from the primary, and begins its repair",
			"partition", p.ID, "replica", r.Node)
	}
	return err
}
