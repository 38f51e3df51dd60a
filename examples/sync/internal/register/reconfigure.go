package register

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

const (
	// activePollInterval is how often a membership change in progress is checked.
	activePollInterval = 50 * time.Millisecond
	// idlePollInterval is how often partitions are checked when no change is in progress.
	idlePollInterval = 2 * time.Second
	// maxReconfigurations limits the partitions that are reconfigured concurrently.
	maxReconfigurations = 8
	// callTimeout limits an OpConfig or OpSynced request.
	callTimeout = time.Second
	// commitTimeout limits the commit of one Config.
	commitTimeout = 5 * time.Second
)

// reconfigureLoop makes each Config follow ClusterKit's replica assignment, for the partitions
// whose primary is this node. It is safe for two nodes to act as primary, because every step is a
// compare-and-set on the previous Config.
func (n *Node) reconfigureLoop() {
	for {
		version := n.cluster.Snapshot().Version
		wait := idlePollInterval
		if n.reconfigureAll() {
			wait = activePollInterval
		}
		ctx, cancel := context.WithTimeout(n.ctx, wait)
		_ = n.cluster.WaitVersion(ctx, version+1) // a timeout also triggers the next pass
		cancel()
		if n.ctx.Err() != nil {
			return
		}
	}
}

// reconfigureAll attempts one step for each partition that needs one. It reports whether there was
// any.
func (n *Node) reconfigureAll() bool {
	t := n.cluster.Snapshot()
	me := n.cluster.GetMyNodeID()
	limit := make(chan struct{}, maxReconfigurations)
	busy := false
	var steps sync.WaitGroup
	for i, p := range t.Partitions {
		want := n.targetMembers(t, p)
		c, version, err := configOf(t, i)
		upToDate := !c.Joint() && slices.Equal(c.Old, want)
		if p.Primary != me || want == nil || err != nil || upToDate {
			continue
		}
		busy = true
		limit <- struct{}{}
		steps.Go(func() {
			defer func() { <-limit }()
			n.commitNextConfig(i, c, version, want)
		})
	}
	steps.Wait()
	return busy
}

// targetMembers returns the members that a partition should have, sorted. It omits a replica that
// a move is replacing. It returns nil if a node's store ID is not known yet.
func (n *Node) targetMembers(t *clusterkit.Topology, p *clusterkit.Partition) []Member {
	var want []Member
	for _, r := range p.Replicas {
		if !r.TakesWrites() {
			continue
		}
		if m := p.Move; m != nil && !m.RoleOnly && m.From == r.Node && m.To != "" {
			continue
		}
		node := t.Node(r.Node)
		if node == nil || node.Service(StoreService) == "" {
			return nil
		}
		want = append(want, Member{Node: r.Node, Store: node.Service(StoreService)})
	}
	slices.SortFunc(want, Member.compare)
	return want
}

// commitNextConfig commits the successor of c, if Config.Next allows one.
func (n *Node) commitNextConfig(partition int, c Config, version uint64, want []Member) {
	var synced []Member
	if c.Joint() && slices.Equal(c.New, want) {
		synced = n.syncedMembers(partition, c)
	}
	next, ok := c.Next(want, func(m Member) bool { return slices.Contains(synced, m) })
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(n.ctx, commitTimeout)
	defer cancel()
	err := n.cluster.CustomData().CompareAndSet(ctx, configKey(partition), version, next.Encode())
	if err != nil && !errors.Is(err, clusterkit.ErrConflict) && n.ctx.Err() == nil {
		n.logger.Warn("failed to commit membership change",
			"partition", partition, "config", next.Number, "error", err)
	}
}

// syncedMembers returns the new members that report a complete state transfer in c. It stops at a
// majority.
func (n *Node) syncedMembers(partition int, c Config) []Member {
	ctx, cancel := context.WithTimeout(n.ctx, callTimeout)
	defer cancel()
	q := &Request{Op: OpSynced, Partition: partition, ConfigNumber: c.Number}
	results := make(chan Result, len(c.New))
	for _, m := range c.New {
		n.peers.Send(m, q, results)
	}
	var synced []Member
	for range c.New {
		select {
		case result := <-results:
			if result.check() == nil {
				synced = append(synced, result.From)
			}
		case <-ctx.Done():
			return synced
		}
		if majority(c.New, func(m Member) bool { return slices.Contains(synced, m) }) {
			return synced
		}
	}
	return synced
}
