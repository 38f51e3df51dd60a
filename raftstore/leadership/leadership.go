// Package leadership turns the evidence of gossip and leases into elections and changes of voters.
// It is not public API.
//
// Suppose that the leader crashes. Gossip sees its connections close, and wakes [Manager.RunElector] on each voter. One
// of them campaigns without waiting for Raft's timeout; election.Elector decides which. On the winner,
// [Manager.ReconcileVoters] later gives the lost vote to another node. During the election,
// [Manager.RunInquiries] lets the work of the other nodes continue, because they reach a majority of the voters.
package leadership

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/mesh"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/election"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
	"github.com/skshohagmiah/clusterkit/raftstore/propose"
)

const (
	// voterReconcileInterval is how often an otherwise idle leader checks the Raft configuration.
	voterReconcileInterval = time.Second
	// crashReportTimeout limits the delivery of a crash report. A later report would be stale.
	crashReportTimeout = time.Second
	// voterCrashReportDelay is how long a witness waits before it reports the crash of a voter.
	// It covers one election and one commit.
	voterCrashReportDelay = 100 * time.Millisecond
	// nonVoterCrashReportDelay replaces that delay on a witness that does not vote. Every node witnesses the crash of a
	// voter, so in a large cluster these reports would slow down a failover that is merely late.
	nonVoterCrashReportDelay = time.Second
)

// Manager does one node's part in keeping a leader and voters.
// Set the exported fields before the first call. Its methods are safe for concurrent use.
type Manager struct {
	Self           *topology.Node
	Store          *raftstore.Store
	Gossip         *gossip.Gossip
	Leases         *lease.Leases
	Port           *peer.Port
	Client         *peer.Client
	Peers          *mesh.Directory
	Proposer       *propose.Proposer
	Ownership      *ownership.Manager
	ClusterChanged *wakeup.Set
	Logger         *slog.Logger
}

// ReconcileVoters keeps the Raft configuration consistent with the topology while this node is the leader.
func (m *Manager) ReconcileVoters(ctx context.Context) error {
	changed, unsubscribe := m.ClusterChanged.Subscribe()
	defer unsubscribe()
	timer := time.NewTimer(voterReconcileInterval)
	defer timer.Stop()
	for {
		if m.Store.IsLeader() {
			timer.Reset(voterReconcileInterval)
			if err := m.Store.ReconcileVoters(ctx, m.liveness()); err != nil && ctx.Err() == nil {
				m.Logger.Debug("voters not reconciled", "error", err)
			}
		}
		select {
		case <-changed:
		case <-timer.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// liveness returns a snapshot of which nodes are alive. A node is alive if it renews its lease, or
// if gossip reports it as alive.
func (m *Manager) liveness() func(uuid string) bool {
	alive := make(map[string]bool)
	for _, n := range m.Store.Topology().Nodes {
		gossiped, _ := m.Gossip.Member(n.UUID)
		alive[n.UUID] = m.Leases.StateOf(n).Renewing || gossiped.State == topology.MemberAlive
	}
	return func(uuid string) bool { return alive[uuid] }
}

// TransferLeadership hands the Raft leadership to another voter, and logs a failure.
func (m *Manager) TransferLeadership(ctx context.Context) {
	if err := m.Store.TransferLeadership(ctx); err != nil {
		m.Logger.Warn("leadership was not handed over", "error", err)
	}
}

// ReportCrash sends a crash that this node witnessed to all voters, because any of them may
// be the next leader. Voters detect each other's crashes directly, so a voter's crash is reported
// only if they seem to have missed it. Reports from all witnesses would take CPU from the failover.
func (m *Manager) ReportCrash(ctx context.Context, crash topology.CrashReport) {
	if slices.Contains(m.Store.Voters(), crash.UUID) {
		delay := nonVoterCrashReportDelay
		if m.Store.IsVoter() {
			delay = voterCrashReportDelay
		}
		wakeup.Sleep(ctx, delay)
		if n := m.Peers.Topology().NodeByUUID(crash.UUID); n != nil && n.State != topology.NodeActive {
			return
		}
	}
	ctx, cancel := context.WithTimeout(ctx, crashReportTimeout)
	defer cancel()
	var reports sync.WaitGroup
	for _, server := range m.Store.Servers() {
		if server.UUID == m.Self.UUID || server.UUID == crash.UUID {
			continue
		}
		reports.Go(func() {
			_ = m.Client.Crash(ctx, m.Peers.ServerAddr(server), crash) // Other witnesses also report the crash.
		})
	}
	reports.Wait()
}

// Crash implements peer.Handler. It passes a crash report on to gossip. A remote caller must be
// the node that witnessed the crash.
func (m *Manager) Crash(ctx context.Context, crash topology.CrashReport) error {
	if caller, isRemote := peer.CallerOf(ctx); isRemote {
		if err := m.Peers.AuthenticateCaller(caller, crash.Witness); err != nil {
			return err
		}
	}
	m.Gossip.Report(crash)
	return nil
}

// WarmUpDelay is how long a voter waits after a change before it opens warm connections. The change may be a
// failover or a wave of joins, which need the CPU more.
const WarmUpDelay = time.Second

// KeepWarm prepares a voter for becoming the leader: it keeps warm connections to the active nodes that do not vote.
// It dials the few voters when it needs them, because a warm connection that has silently broken would delay a quorum.
func (m *Manager) KeepWarm(ctx context.Context) error {
	changed, unsubscribe := m.Store.Subscribe()
	defer unsubscribe()
	for wakeup.Sleep(ctx, WarmUpDelay) {
		var targets []peer.WarmTarget
		if voters := m.Store.Voters(); slices.Contains(voters, m.Self.UUID) {
			for _, n := range lease.ActiveNodes(m.Store.Topology()) {
				if !slices.Contains(voters, n.UUID) {
					targets = append(targets, peer.WarmTarget{Addr: n.Addr, Registration: n.Registration})
				}
			}
		}
		if complete := m.Port.KeepWarm(ctx, targets); complete {
			wakeup.Wait(ctx, changed)
		}
	}
	return nil
}

// preVoteTimeout limits one round of pre-vote requests.
const preVoteTimeout = time.Second

// RunElector executes the decisions of an election.Elector until ctx is canceled.
func (m *Manager) RunElector(ctx context.Context) error {
	changed, unsubscribe := m.ClusterChanged.Subscribe()
	defer unsubscribe()
	timer := time.NewTimer(0)
	defer timer.Stop()
	started := time.Now()
	elector := election.Elector{Self: m.Self.UUID}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-timer.C:
		}
		// Read the term before the leader, so that a decision about an old leader never applies
		// to a newer term.
		term := m.Store.Term()
		action, recheckAfter := elector.Next(m.observeElection(term, started))

		var err error
		switch action {
		case election.Campaign:
			_, err = m.Store.CampaignInTerm(ctx, term)
		case election.PreVote:
			timeout := preVoteTimeout
			if leader, _ := m.Store.Leader(); leader != "" && !m.Leases.PingsStopped(term) {
				timeout = lease.FastRoundTrip // The leader is only slow, so its successor must be faster.
			}
			preVoteCtx, cancel := context.WithTimeout(ctx, timeout)
			_, err = m.Store.PreVote(preVoteCtx)
			cancel()
		}
		if err != nil {
			m.Logger.Debug("campaign failed", "error", err)
		}
		if recheckAfter > 0 {
			timer.Reset(recheckAfter)
		}
	}
}

// observeElection collects the input of the Elector. It runs on every node after every change,
// so it looks up only the voters and the leader in gossip.
func (m *Manager) observeElection(term uint64, started time.Time) election.Observation {
	leader, _ := m.Store.Leader()
	voters := m.Store.Voters()
	var members []topology.Member
	for _, uuid := range append(slices.Clip(voters), leader) {
		if gossiped, ok := m.Gossip.Member(uuid); ok {
			members = append(members, gossiped)
		}
	}
	return election.Observation{
		Now:          time.Since(started),
		Leader:       leader,
		LeaderSilent: m.Leases.LeaderSilent(term),
		Lease:        m.Leases.Durations().Current,
		Voters:       voters,
		Members:      members,
	}
}
