package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

const (
	// membershipRetryInterval is the least time between registration attempts, or steps of a departure.
	membershipRetryInterval = 200 * time.Millisecond
	// leaseCheckInterval is how often a registered node checks that it still receives a lease.
	leaseCheckInterval = 5 * time.Second
)

// maintainMembership executes the decisions of a membership.Departure and a membership.Registrar.
// It returns ErrLeft when the node has left the cluster, and ErrRefused if the cluster rejects it.
//
// A node can serve only while the topology lists its current incarnation as active. It loses that state when it
// restarts, and when the leader declares it failed. The loop therefore compares each topology with the node's record.
// It continues a departure if one is due, or else registers the node, or else reports the requested log positions.
// A step that a failover interrupts is still due in the next iteration.
//
// A node that has left must not return as a new member. It writes a marker to DataDir after its removal. If it crashes
// before that, it finds the leave request in its log, and registers only if its record still exists.
func (m *member) maintainMembership(ctx context.Context) error {
	changed, unsubscribe := m.ownership.Subscribe()
	defer unsubscribe()
	leaseCheck := time.NewTicker(leaseCheckInterval)
	defer leaseCheck.Stop()
	logIgnoredOptionsOnce := sync.OnceFunc(func() { m.logIgnoredOptions(ctx) })
	departure := membership.Departure{WithdrawDelay: m.config.Withdraw}
	reg := registration{member: m, started: time.Now()}

	for ctx.Err() == nil {
		t := m.topology()
		now := time.Since(reg.started)
		if action := departure.Next(m.observeDeparture(t, now)); action != membership.DepartureStay {
			if left := m.executeDeparture(ctx, action); left {
				m.markAsLeft()
				return ErrLeft
			}
			wakeup.Sleep(ctx, membershipRetryInterval)
			continue
		}
		m.ownership.SetLeaving(false)
		m.workloads.mount.refuses.Store(false)

		action := reg.registrar.Next(membership.RegistrationObservation{
			Now:                now,
			Registered:         m.isRecordCurrent(t),
			PositionsRequested: m.positions.isRequested(t, m.record.ID),
		})
		switch action {
		case membership.RegistrationSubmit:
			retryAt := time.Now().Add(membershipRetryInterval)
			if err := reg.attempt(ctx); err != nil {
				return err
			}
			// Offline partitions may be waiting for the log positions of a node that has just registered.
			if !m.isRecordCurrent(m.topology()) {
				wakeup.Sleep(ctx, time.Until(retryAt))
			}
		case membership.RegistrationReportPositions:
			m.reportPositions(ctx, t)
		case membership.RegistrationIdle:
			logIgnoredOptionsOnce()
			select {
			case <-ctx.Done():
			case <-changed:
			case <-leaseCheck.C:
				reg.registrar.HandleLeaseCheck(m.leases.HasQuorum())
			}
		}
	}
	return nil
}

// isRecordCurrent reports whether t lists this process as active, with everything that it has declared.
func (m *member) isRecordCurrent(t *topology.Topology) bool {
	record := t.Node(m.record.ID)
	return m.isRegistered(t) && m.workloads.areListedIn(record) && record.Hooks == m.declaredHooks() &&
		record.StoreGeneration >= m.ownership.StoreGeneration()
}

// registration holds the state that a node keeps between registration attempts.
type registration struct {
	member    *member
	registrar membership.Registrar
	started   time.Time // the origin of the registrar's clock
	unapplied unappliedRecords
	// leaveRequested is true if the node's last known record had a leave request.
	// It keeps its value after the record is removed.
	leaveRequested bool
}

// attempt tries once to register the node. It returns an error only if the node must terminate.
func (r *registration) attempt(ctx context.Context) error {
	m := r.member
	started := time.Since(r.started)
	err := r.submit(ctx)
	if ctx.Err() != nil {
		return nil
	}
	if errors.Is(err, ErrLeft) {
		m.markAsLeft()
		return ErrLeft
	}
	verdict := r.registrar.HandleAttempt(membership.Attempt{
		Started:    started,
		Finished:   time.Since(r.started),
		Err:        err,
		QuorumLost: err != nil && m.peers.quorumWait().needed > 0,
	})
	switch verdict {
	case membership.AttemptRefused:
		return fmt.Errorf("%w: %w", ErrRefused, err)
	case membership.AttemptWarn:
		m.logger.Warn("cannot register yet", "error", err)
		m.registrationError.Store(new(err.Error()))
	case membership.AttemptContinue:
		m.registrationError.Store(nil)
	}
	return nil
}

// submit proposes the node's record. It searches for missing peers at the same time.
func (r *registration) submit(ctx context.Context) error {
	m := r.member
	if m.hooksCtx.Err() != nil {
		// The node is shutting down. Registering now would undo its report that it is down.
		<-ctx.Done()
		return ctx.Err()
	}
	// A node with a stalled log cannot hold a lease. It would fail again immediately, and count as flapping.
	if err := m.store.StorageErr(); err != nil {
		return outcome.Wrap(topology.ErrUnavailable, err)
	}
	ctx, cancel := context.WithTimeout(ctx, r.registrar.Timeout())
	r.refreshLeaveRequest()
	var discovery sync.WaitGroup
	discovery.Go(func() { r.discoverPeers(ctx) })
	defer func() {
		cancel()
		discovery.Wait()
	}()

	record := m.record
	record.Workloads = m.workloads.list()
	record.ReportsPositions = m.positions.isSet()
	record.StoreGeneration = m.ownership.StoreGeneration()
	record.Hooks = m.declaredHooks()
	result, err := m.proposeWithin(ctx, r.registrar.Timeout(), fsm.RegisterNode{
		Node: record, Leaving: r.leaveRequested, Bootstraps: m.joiner.MayBootstrap(), Tables: m.declarations,
	})
	if r.leaveRequested && errors.Is(cmp.Or(err, result.Err()), topology.ErrNotFound) {
		return ErrLeft // The cluster has removed the record, so the node must not join as a new one.
	}
	if err == nil && result.Err() != nil {
		// The leader admitted the record, so the obstacle is the current state, such as a full cluster.
		// Do not wrap the error, because its kind would make it final.
		return fmt.Errorf("the cluster cannot take this node now: %v", result.Err())
	}
	if err == nil {
		// Wait for the entry to be applied here. Another attempt before that would be redundant.
		_ = m.ownership.WaitUntil(ctx, func() (bool, error) {
			t := m.topology()
			return m.isRecordCurrent(t) || t.Version >= result.Index, nil
		})
	}
	if gossipErr := m.gossip.LastJoinError(); err != nil && gossipErr != nil && !m.peers.hasLivePeer() {
		return fmt.Errorf("%w: and gossip reaches no member from GossipAddr %s: open the members' GossipAddr to all "+
			"nodes, by UDP and by TCP, and compare GossipKeys: %w",
			err, m.record.GossipAddr, gossipErr)
	}
	return err
}

// refreshLeaveRequest updates leaveRequested from the node's latest record.
// After a restart, that record may exist only in unapplied log entries.
func (r *registration) refreshLeaveRequest() {
	m := r.member
	r.unapplied.refresh(m.store)
	if n, ok := r.unapplied.byUUID[m.record.UUID]; ok {
		r.leaveRequested = n.Intent == topology.IntentLeave && !m.identity.LeftSince(n.Incarnation)
	} else if n := m.topology().NodeByUUID(m.record.UUID); n != nil {
		r.leaveRequested = n.Intent == topology.IntentLeave
	}
}

// reportPositions proposes the log positions that t requests from this node.
func (m *member) reportPositions(ctx context.Context, t *topology.Topology) {
	collectCtx, cancel := context.WithTimeout(ctx, membership.RegistrationTimeout)
	reports, err := m.positions.collect(collectCtx, t, m.record.ID)
	cancel()
	if err != nil && ctx.Err() == nil {
		m.logger.Error("reading the position of a replica failed; retrying", "error", err)
	}
	if len(reports) == 0 {
		wakeup.Sleep(ctx, membershipRetryInterval)
		return
	}
	m.logUnmatchedWrites(t, reports)
	ctx, cancel = context.WithTimeout(ctx, membership.RegistrationTimeout)
	defer cancel()
	result, err := m.propose(ctx, fsm.ReportPositions{
		Node: m.record.ID, Incarnation: m.record.Incarnation, Reports: reports,
	})
	if err == nil && result.Changed() {
		err = m.WaitVersion(ctx, result.Index)
	}
	if err != nil || !result.Changed() {
		// Either t is stale or there is no leader. Pause so that the caller does not spin.
		wakeup.Sleep(ctx, proposeRetryInterval)
	}
}

// logUnmatchedWrites warns if this node has missed elections, and is ahead of their winners. For tables, the cluster
// records a loss only if the writes are known to be committed. The others were usually in flight.
func (m *member) logUnmatchedWrites(t *topology.Topology, reports map[int]fsm.PositionReport) {
	for _, i := range slices.Sorted(maps.Keys(reports)) {
		p := t.Partitions[i]
		if absentee := p.Absentee(m.record.ID); absentee != nil && absentee.IsAhead(reports[i].Last) {
			m.logger.Warn("a partition has resumed without this node's last writes; they were in flight, "+
				"unless the other node's disk has lost them", "partition", p.ID, "position", reports[i].Last.String(),
				"resumed_at", absentee.Resumed.String(), "other_node", absentee.Trusted)
		}
	}
}

// logIgnoredOptions warns about each option that has no effect because the cluster has decided otherwise.
func (m *member) logIgnoredOptions(ctx context.Context) {
	leader := config.Leader{IsSelf: m.isLeader()}
	if _, addr := m.store.Leader(); m.config.MinLease != 0 && !leader.IsSelf && addr != "" {
		ctx, cancel := context.WithTimeout(ctx, reachabilityTimeout)
		defer cancel()
		if identity, err := m.client.Identity(ctx, addr); err == nil {
			leader.MinLease = identity.MinLease
		}
	}
	for _, ignored := range m.config.IgnoredOptions(m.topology(), leader) {
		m.logger.Warn("an option has no effect", "option", ignored.Name, "asked_for", ignored.Requested,
			"cluster", ignored.Effective, "reason", ignored.Reason)
	}
}

// discoveryDelay is how long a node lets gossip find a member before it searches for one itself.
// The delay doubles after each search.
const discoveryDelay = 300 * time.Millisecond

// discoverPeers searches for gossip seeds until the node has found its cluster or ctx is canceled. Gossip
// alone may find none, because all peers may have changed their addresses while this node was down.
func (r *registration) discoverPeers(ctx context.Context) {
	m := r.member
	for delay := discoveryDelay; wakeup.Sleep(ctx, delay) && !m.peers.hasFoundCluster(); delay *= 2 {
		r.unapplied.refresh(m.store)
		m.joiner.RequestSeeds(ctx, m.client, m.peers.candidateServerAddrs(&r.unapplied), m.gossip.AddSeeds)
	}
}
