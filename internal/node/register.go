package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// registerAgain is the pause before a registration that failed is tried again.
const registerAgain = 200 * time.Millisecond

// registered reports whether the topology holds this node's record as it is
// now: active, at this incarnation.
func (m *member) registered(t *topology.Topology) bool {
	n := t.Node(m.record.ID)
	return n != nil && n.State == topology.NodeActive && n.SameRecord(&m.record)
}

// entered reports whether this run of the node was ever registered.
func (m *member) entered(t *topology.Topology) bool {
	n := t.Node(m.record.ID)
	return n != nil && n.UUID == m.record.UUID && n.Incarnation == m.record.Incarnation
}

// register keeps this node's record in the topology. It is level-triggered:
// whenever the committed record is not this node's own, active one, the node
// asks the leader to commit it. So a node comes back by itself after it was
// given up wrongly. Nobody tells a node that was removed while it was cut off:
// one that nobody gives a lease registers again from time to time. A refusal is
// final and ends the node; so does leaving, when an operator wants the node gone.
func (m *member) register(ctx context.Context) error {
	changed, cancel := m.published.Subscribe()
	defer cancel()
	began := time.Now()
	since := began // when the node was registered last
	ask, forgotten := time.NewTicker(forgottenAfter), false
	defer ask.Stop()
	compare := sync.OnceFunc(func() { m.logIgnoredOptions(m.Topology()) })
	var ahead logAhead
	var order leaveOrder
	for {
		t := m.Topology()
		own, empty := t.Node(m.record.ID), m.leaving(t)
		if own == nil && !order.empty.IsZero() {
			return m.hasLeft() // somebody else has removed the record
		}
		switch settled := order.settled(own, empty, m.config.Withdraw); {
		case empty:
			if settled && m.left(ctx) {
				return m.hasLeft()
			}
		case !m.registered(t) || forgotten:
			asked := time.Now()
			err := m.registerOnce(ctx, &ahead)
			forgotten = false
			switch {
			case ctx.Err() != nil:
				return nil
			case errors.Is(err, ErrLeft):
				return m.hasLeft()
			case errors.Is(err, topology.ErrInvalid),
				errors.Is(err, topology.ErrConflict) && asked.Sub(began) > registerTry:
				// Whoever renews a lease for as long beside this process lives. An answer that
				// took long may be of a time when an earlier run had just ended.
				return fmt.Errorf("%w: %w", ErrRefused, err)
			case err != nil && time.Since(since) > joinWithin:
				// A join takes a moment: until others have heard of the node by gossip.
				m.logger.Warn("cannot register yet", "error", err)
			}
		default: // a member
			compare()
			if !m.tellPositions(ctx, t) && ctx.Err() == nil {
				continue
			}
			since = time.Now()
			select {
			case <-ctx.Done():
				return nil
			case <-changed:
			case <-ask.C:
				forgotten = m.leases.Remaining() <= 0
			}
			continue
		}
		if !wakeup.Sleep(ctx, registerAgain) {
			return nil
		}
	}
}

// tellPositions says how far this node's copies reach of the partitions that
// wait for that, and reports whether there was nothing left to say.
func (m *member) tellPositions(ctx context.Context, t *topology.Topology) bool {
	positions := m.positions(t)
	if len(positions) == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, registerTry)
	defer cancel()
	out, err := m.propose(ctx, topology.TellPositions{Node: m.record.ID, Incarnation: m.record.Incarnation,
		Positions: positions})
	if err != nil || !out.Changed() || m.WaitVersion(ctx, out.Index) != nil {
		wakeup.Sleep(ctx, proposePause) // this node's view is behind, or there is no leader
	}
	return false
}

// joinWithin is how long a registration may fail before that is worth a word.
const joinWithin = 3 * time.Second

// forgottenAfter is how often a node without a lease asks whether the cluster
// still knows it.
const forgottenAfter = 5 * time.Second

// registerTry bounds one registration, so that one which got lost is sent again.
const registerTry = 2 * time.Second

// registerOnce registers this node, and looks for members as long as it knows none.
func (m *member) registerOnce(ctx context.Context, ahead *logAhead) error {
	if m.hookContext.Err() != nil {
		<-ctx.Done() // this run shuts down, and its record must not come back after that
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, registerTry)
	leaving := m.toldToLeave(ahead)
	var seeking sync.WaitGroup
	seeking.Go(func() { m.discover(ctx, ahead) })
	defer func() {
		cancel()
		seeking.Wait()
	}()
	res, err := m.propose(ctx, topology.RegisterNode{
		Node: m.record, Tells: m.position.Load() != nil, Leaving: leaving,
	})
	if leaving && errors.Is(cmp.Or(err, res.Err()), topology.ErrNotFound) {
		return ErrLeft // and the record is gone: it must not join anew
	}
	if err == nil && res.Err() == nil { // until the log brings it, another one would be an entry for nothing
		_ = m.until(ctx, func() (bool, error) {
			t := m.Topology()
			return m.registered(t) || t.Version >= res.Index, nil
		})
	}
	if unheard := m.gossip.Unheard(); err != nil && unheard != nil && m.anyMember() == "" {
		return fmt.Errorf("%w: and gossip reaches no member from GossipAddr %s: open the members' GossipAddr to all "+
			"nodes, by UDP and by TCP, and compare GossipKeys: %w",
			err, m.record.GossipAddr, unheard)
	}
	return err
}

// logIgnoredOptions logs, once a start, which options have no effect, since the cluster's
// own record has something else.
func (b *base) logIgnoredOptions(t *topology.Topology) {
	for _, err := range b.config.Differences(t.Config, t.Hash) {
		b.logger.Warn("an option has no effect", "reason", err)
	}
	wanted := b.config.Wanted
	if count := wanted.PartitionCount; count != 0 && count != t.Config.PartitionCount && t.Config.SplitFrom(count) {
		b.logger.Warn("an option has no effect: the cluster's partitions were split since it was founded",
			"asked_for", count, "cluster", t.Config.PartitionCount)
	}
	mine, have := b.config.Settings, t.Settings
	mine.ReplicationFactor, have.ReplicationFactor = wanted.ReplicationFactor, t.Config.ReplicationFactor
	if mine.Or(have) != have.Or(mine) {
		b.logger.Warn("an option has no effect: the cluster's own settings count, which clusterkit settings and "+
			"Configure change",
			"asked_for", fmt.Sprintf("%+v", mine), "cluster", fmt.Sprintf("%+v", t.InForce()))
	}
}
