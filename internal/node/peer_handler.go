package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/control/admission"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/lease"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/rebalance"
	"github.com/skshohagmiah/clusterkit/topology"
)

// ackCommitTimeout limits the commit of one batch of acknowledgements, which blocks the next batch.
// The senders time out and retry sooner than this.
const ackCommitTimeout = 5 * proposeTimeout

// Propose implements peer.Handler. On the leader, it admits and commits an entry from this node or
// from a peer. An entry without commands is not committed; it makes the rebalancer plan immediately.
func (m *member) Propose(ctx context.Context, entry fsm.Entry) (fsm.Result, error) {
	if !m.isLeader() {
		_, leaderAddr := m.store.Leader()
		return fsm.Result{}, &fsm.NotLeaderError{Leader: leaderAddr}
	}
	if len(entry.Commands) == 0 {
		m.rebalancer.PlanNow()
		return fsm.Result{}, nil
	}

	entry.Commands = slices.Clone(entry.Commands) // A local caller reuses its slice for retries.
	for i, cmd := range entry.Commands {
		if err := m.admit(ctx, cmd); err != nil {
			return fsm.Result{}, err
		}
		if restart, ok := cmd.(fsm.ExpectRestart); ok && restart.TTL > 0 {
			unlock, err := m.approveRestart(ctx, restart)
			if err != nil {
				return fsm.Result{}, err
			}
			defer unlock()
			restart.Force = false // The flag matters only for admission.
			entry.Commands[i] = restart
		}
		if split, ok := cmd.(fsm.Split); ok && split.Count > len(m.store.Topology().Partitions) {
			incarnations, err := admission.CheckSplit(m.collectSplitVotes(ctx))
			if err != nil {
				return fsm.Result{}, err
			}
			split.CapableNodes = incarnations
			entry.Commands[i] = split
		}
	}

	if containsOnlyAcks(entry.Commands) {
		if slices.ContainsFunc(entry.Commands, isRevocationAck) {
			return m.revokeAcks.send(ctx, entry.Commands)
		}
		return m.copyAcks.send(ctx, entry.Commands)
	}
	return m.commitOnce(ctx, entry)
}

// admit returns an error unless the caller in ctx may propose cmd.
func (m *member) admit(ctx context.Context, cmd fsm.Command) error {
	remoteCaller, isRemote := peer.CallerOf(ctx)
	var caller admission.Caller // nil for this node's own proposals
	if isRemote {
		caller = remoteCaller
	}
	if err := admission.Check(m.store.Topology(), caller, cmd); err != nil {
		return err
	}
	register, ok := cmd.(fsm.RegisterNode)
	switch {
	case !ok:
		return nil
	case isRemote:
		return m.admitPeerRegistration(ctx, remoteCaller, register.Node)
	}
	return m.checkRegistration(register.Node)
}

// admitPeerRegistration checks a peer's record, and confirms that the peer is reachable at its RaftAddr.
// A response from that address also proves that the peer is alive, even if gossip still reports otherwise.
func (m *member) admitPeerRegistration(ctx context.Context, caller peer.Caller, record topology.Node) error {
	if err := m.verifyAdvertisedAddr(ctx, caller, record.RaftAddr); err != nil {
		return fmt.Errorf("RaftAddr %s: %w", record.RaftAddr, err)
	}
	if err := m.verifyAdvertisedAddr(ctx, caller, record.GossipAddr); err != nil {
		return fmt.Errorf("GossipAddr %s: %w", record.GossipAddr, err)
	}
	err := m.checkRegistration(record)
	if err != nil && !errors.Is(err, rebalance.ErrNotSeen) {
		return err
	}
	if reachErr := m.verifyReachable(ctx, record); reachErr != nil {
		return cmp.Or(err, reachErr)
	}
	if err == nil {
		return nil
	}
	if revived := m.gossip.MarkVerified(fsm.MemberOf(&record)); revived {
		return m.checkRegistration(record)
	}
	return err
}

// checkRegistration returns an error if the record conflicts with another node, or if gossip has
// not reported the node as alive. Only topology.ErrInvalid and topology.ErrConflict are final.
func (m *member) checkRegistration(record topology.Node) error {
	err := rebalance.Admit(m.store.Topology(), m.gossip.Members(), record)
	if err == nil {
		return nil
	}
	if inUse, ok := errors.AsType[rebalance.InUseError](err); ok {
		isAboutToExit := inUse.Holder.RestartTTL != 0 || inUse.Holder.Intent == topology.IntentLeave
		if m.leases.StateOf(inUse.Holder).Renewing && !isAboutToExit {
			return fsm.OutcomeConflict.Errorf("%w", err)
		}
		return fmt.Errorf("%w: %w", rebalance.ErrPreviousIncarnation, err)
	}
	if errors.Is(err, rebalance.ErrNotSeen) {
		// The request shows that the node is back, for example after a network partition.
		// Probe now, because gossip alone can take ten seconds to find it again.
		m.gossip.RequestRejoin()
		return fmt.Errorf("%w at GossipAddr %s: is that open to all nodes, by UDP and by TCP?", err,
			record.GossipAddr)
	}
	return fsm.OutcomeInvalid.Errorf("%w", err)
}

// commitOnce commits an entry. If an earlier attempt with the same ID has already changed the
// topology, it returns the result of that attempt instead.
func (m *member) commitOnce(ctx context.Context, entry fsm.Entry) (fsm.Result, error) {
	if earlier, ok := m.earlierResult(entry.ID); ok {
		return earlier, nil
	}
	result, err := m.commit(ctx, entry)
	// An earlier attempt may have been in flight during the first check.
	if earlier, ok := m.earlierResult(entry.ID); ok && err == nil && !result.Changed() {
		return earlier, nil
	}
	return result, err
}

// earlierResult returns the result of an applied entry with the given ID, if that entry changed the topology.
func (m *member) earlierResult(entryID string) (fsm.Result, bool) {
	receipt, ok := fsm.FindReceipt(m.store.Topology(), entryID)
	if !ok || !receipt.Changed {
		return fsm.Result{}, false
	}
	return fsm.Result{Index: receipt.Index, Outcomes: []fsm.Outcome{{Kind: fsm.OutcomeChanged}}}, true
}

// commit timestamps an entry, appends it to the Raft log, and waits until it is applied.
func (m *member) commit(ctx context.Context, entry fsm.Entry) (fsm.Result, error) {
	entry.At = time.Now().UnixMilli()
	return m.store.Commit(ctx, entry)
}

// commitAcks commits a batch of acknowledgements. The batch belongs to several senders, so the
// commit uses the node's context instead of one of theirs.
func (m *member) commitAcks(cmds []fsm.Command) (fsm.Result, error) {
	ctx, cancel := context.WithTimeout(m.lifetime, ackCommitTimeout)
	defer cancel()
	return m.commit(ctx, fsm.Entry{Commands: cmds})
}

// Crash implements peer.Handler. It passes a crash report on to gossip. A remote caller must be
// the node that witnessed the crash.
func (m *member) Crash(ctx context.Context, crash fsm.CrashReport) error {
	if caller, isRemote := peer.CallerOf(ctx); isRemote {
		if err := m.authenticateCaller(caller, crash.Witness); err != nil {
			return err
		}
	}
	m.gossip.Report(crash)
	return nil
}

// WaitVersion implements peer.Handler.
func (m *member) WaitVersion(ctx context.Context, version uint64) error {
	return m.ownership.WaitVersion(ctx, version)
}

// Identity implements peer.Handler.
func (m *member) Identity() peer.Identity {
	return peer.Identity{
		NodeID:      m.record.ID,
		UUID:        m.record.UUID,
		Incarnation: m.record.Incarnation,
		GossipAddr:  m.record.GossipAddr,
		Splits:      m.prepareForSplit(),
		MinLease:    cmp.Or(m.config.MinLease, lease.DefaultDuration),
	}
}
