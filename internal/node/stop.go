package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// A stop has a budget, and each of its phases has a share of it, so that it ends
// in time whoever is silent: the cluster, the disk, or the application's hooks, which
// have hooks.StopWithin.
const (
	// stopWithin is all of it.
	stopWithin = 9500 * time.Millisecond
	// announceWithin: the cluster hears that this node is about to go.
	announceWithin = 1500 * time.Millisecond
	// handOverWithin: others take over its roles, the leadership and its vote,
	// while it still serves.
	handOverWithin = 3 * time.Second
	// leaveWithin: the cluster hears that it is gone. Gossip is told after that,
	// for half a second.
	leaveWithin = 1500 * time.Millisecond
)

// Stop leaves the cluster gracefully for a while.
func (n *Node) Stop() error {
	n.mu.Lock()
	first := !n.stopped
	n.stopped = true
	started := n.started
	n.mu.Unlock()
	if !started {
		if first {
			n.cancel(ErrStopped)
			close(n.done)
		}
		return nil
	}
	late := time.NewTimer(stopWithin)
	defer late.Stop()
	if first {
		if m := n.member.Load(); m != nil && n.ctx.Err() == nil {
			m.shutdown(n.ctx)
		}
		n.end(ErrStopped)
	}
	select {
	case <-n.done:
	case <-late.C:
		return fmt.Errorf("clusterkit: the node has not ended within %v: does its disk hang? End the process",
			stopWithin)
	}
	if err := n.Err(); !errors.Is(err, ErrLeft) {
		return err
	}
	return nil
}

// stopping reports whether Stop was called.
func (n *Node) stopping() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stopped
}

// shutdown lets the cluster go on without this node at once.
func (m *member) shutdown(ctx context.Context) {
	withdrawn := time.NewTimer(m.config.Withdraw)
	defer withdrawn.Stop()
	others := !alone(m.Topology(), m.record.ID)
	if others && m.announce(ctx) {
		m.handOver(ctx)
	}
	select {
	case <-withdrawn.C: // load balancers had the time to notice
	case <-ctx.Done():
	}
	if others {
		m.leases.Release()
	}
	m.stopHooks()
	<-m.hooksDone // within hooks.StopWithin
	if !alone(m.Topology(), m.record.ID) {
		m.leases.Release() // others may have come meanwhile
		m.leaveCluster(ctx)
		m.gossip.Leave()
	}
}

// announce tells the cluster that this node is about to go, and reports whether
// anybody has heard.
func (m *member) announce(ctx context.Context) bool {
	n := m.Topology().Node(m.record.ID)
	if n == nil || n.Restart != 0 {
		return n != nil
	}
	ctx, cancel := context.WithTimeout(ctx, announceWithin)
	defer cancel()
	_, err := m.propose(ctx, topology.ExpectRestart{Node: m.record.ID, UUID: m.record.UUID, TTL: stopWithin,
		Anyway: true})
	if err != nil {
		m.logger.Warn("stopping without a hand-over: the cluster does not answer", "error", err)
	}
	return err == nil
}

// handOverEvery is how often a node that stops looks whether it is still needed.
const handOverEvery = 10 * time.Millisecond

// handOver waits until others have taken over what they can, and says what ends
// with this node.
func (m *member) handOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOverWithin)
	defer cancel()
	for m.needed() && wakeup.Sleep(ctx, handOverEvery) {
	}
	if last, _ := lastCopies(m.Topology(), m.record.ID); last != 0 {
		m.logger.Warn("this node has the only copy of some partitions: they are offline until it is back",
			"partitions", last)
	}
}

// lastCopies counts the partitions of which the node has the only in-sync replica
// on an active node, and those among them that another node is copying.
func lastCopies(t *topology.Topology, node string) (last, copying int) {
	for _, p := range t.Partitions {
		if p.Primary != node || len(t.Sources(p, node)) > 0 {
			continue
		}
		last++
		if slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
			return r.State == topology.ReplicaLearner && t.Node(r.Node).MayLead()
		}) {
			copying++
		}
	}
	return last, copying
}

// needed reports whether this node has anything that another one could take.
func (m *member) needed() bool {
	t := m.Topology()
	n := t.Node(m.record.ID)
	if n == nil || n.Restart == 0 {
		return n != nil // the announcement is still to be applied here
	}
	if _, copying := lastCopies(t, m.record.ID); copying != 0 || led(t, m.record.ID) != 0 {
		return true
	}
	voters := m.store.Voters()
	if !slices.Contains(voters, m.record.UUID) {
		return false
	}
	_, leading := m.store.Leading()
	return slices.ContainsFunc(t.Nodes, func(n *topology.Node) bool {
		votes := slices.Contains(voters, n.UUID)
		return n.ID != m.record.ID && n.Staying() && n.Restart == 0 && (leading || !votes)
	})
}

// leaveCluster hands the leadership over and has this node committed as down, so that
// its primaries fail over.
func (m *member) leaveCluster(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, leaveWithin)
	defer cancel()
	if _, leading := m.store.Leading(); leading {
		if err := m.store.TransferLeadership(ctx); err != nil {
			m.logger.Warn("leadership was not handed over", "error", err)
		}
	}
	_, err := m.propose(ctx, topology.FailNode{
		Node: m.record.ID, UUID: m.record.UUID, Incarnation: m.record.Incarnation, Reason: topology.DownStopped,
	})
	if err != nil {
		m.logger.Warn("cannot report the shutdown to the leader: the cluster will treat it as a failure", "error", err)
	}
}
