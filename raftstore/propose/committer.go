package propose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/dial"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/admission"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
	"github.com/skshohagmiah/clusterkit/rebalance"
)

// maxAdmissions is how many registering nodes the leader checks at a time. If it called hundreds together, their
// responses would wait behind each other until they time out, and so would the leader's pings.
const maxAdmissions = 8

// ReachabilityTimeout limits the leader's request to a registering node. It leaves time to return
// an error before the registration attempt times out. It also keeps out a node whose leases would be late.
const ReachabilityTimeout = membership.RegistrationTimeout / 4

// ackCommitTimeout limits the commit of one batch of acknowledgements, which blocks the next batch.
// The senders time out and retry sooner than this.
const ackCommitTimeout = 5 * AttemptTimeout

// Committer admits and commits proposals while this node is the Raft leader. It is safe for concurrent use.
//
// Any node can propose an entry, but only the leader can commit it, and its response can be lost. An entry must still
// take effect at most once:
//
//  1. The proposer gives the entry a random ID, and resends it until it has a final response ([Proposer.Propose]).
//  2. The leader checks each command. These checks may use gossip, DNS and requests to other nodes, which the state
//     machine cannot, because it must be deterministic.
//  3. The leader commits the entry. The topology keeps receipts for recent IDs, so a retry gets the earlier result.
//     Acknowledgements are idempotent, and share log entries instead (ackBatcher).
//
// A failover loses only the proposals in flight. Their proposers resend them to the new leader. It has applied all
// entries of earlier terms before it accepts a proposal, so it has their receipts.
type Committer struct {
	Self       *topology.Node
	Allowed    config.Allowed
	Names      *dial.Resolver
	Client     *peer.Client
	Gossip     *gossip.Gossip
	Store      *raftstore.Store
	Leases     *lease.Leases
	Rebalancer *rebalance.Loop
	Lifetime   context.Context // canceled when the node terminates

	// ExpectedNodes is BootstrapExpect if the node discovers its initial members, and 0 otherwise.
	ExpectedNodes int
	OwnSplitVote  func() admission.SplitVote

	revokeAcks  *ackBatcher
	copyAcks    *ackBatcher
	restartLock chan struct{} // a semaphore of size 1; see approveRestart
	admissions  chan struct{} // a semaphore of size maxAdmissions
}

// NewCommitter returns a Committer with the exported fields of c.
func NewCommitter(c Committer) *Committer {
	c.restartLock, c.admissions = make(chan struct{}, 1), make(chan struct{}, maxAdmissions)
	c.revokeAcks, c.copyAcks = newAckBatcher(c.commitAcks), newAckBatcher(c.commitAcks)
	c.copyAcks.linger = func() time.Duration { return copyAckLinger(c.Store.Topology()) }
	return &c
}

// Propose admits and commits an entry from this node or from a peer.
// An entry without commands is not committed; it makes the rebalancer plan immediately.
func (c *Committer) Propose(ctx context.Context, entry fsm.Entry) (fsm.Result, error) {
	if _, leading := c.Store.Leading(); !leading {
		_, leaderAddr := c.Store.Leader()
		return fsm.Result{}, &fsm.NotLeaderError{Leader: leaderAddr}
	}
	if len(entry.Commands) == 0 {
		c.Rebalancer.PlanNow()
		return fsm.Result{}, nil
	}

	entry.Commands = slices.Clone(entry.Commands) // A local caller reuses its slice for retries.
	for i, cmd := range entry.Commands {
		if err := c.admit(ctx, cmd); err != nil {
			return fsm.Result{}, err
		}
		if restart, ok := cmd.(fsm.ExpectRestart); ok && restart.TTL > 0 {
			unlock, err := c.approveRestart(ctx, restart)
			if err != nil {
				return fsm.Result{}, err
			}
			defer unlock()
			restart.Force = false // The flag matters only for admission.
			entry.Commands[i] = restart
		}
		if rebuild, ok := cmd.(fsm.RebuildTables); ok {
			rebuild.Responders = c.collectResponders(ctx)
			entry.Commands[i] = rebuild
		}
		if split, ok := cmd.(fsm.Split); ok && split.Count > len(c.Store.Topology().Partitions) {
			incarnations, err := admission.CheckSplit(c.collectSplitVotes(ctx))
			if err != nil {
				return fsm.Result{}, err
			}
			split.CapableNodes = incarnations
			entry.Commands[i] = split
		}
	}

	if _, ok := entry.Commands[0].(fsm.RegisterNode); ok && len(entry.Commands) == 1 {
		return c.commitRegistration(ctx, entry.Commands)
	}
	if ContainsOnlyAcks(entry.Commands) {
		if slices.ContainsFunc(entry.Commands, isRevocationAck) {
			return c.revokeAcks.send(ctx, entry.Commands)
		}
		return c.copyAcks.send(ctx, entry.Commands)
	}
	return c.commitOnce(ctx, entry)
}

// commitRegistration commits an admitted registration, unless the topology already has it.
//
// A node registers again until it has applied its own record. Suppose that 100 nodes start together, and that each
// attempt became an entry. Those entries would delay the ones that the nodes wait for, and so cause further attempts.
// A repeated registration therefore gets no entry, and the new ones that arrive together share one. They need no
// entry ID, because registering twice has the same effect as registering once.
func (c *Committer) commitRegistration(ctx context.Context, registration []fsm.Command) (fsm.Result, error) {
	t := c.Store.Topology()
	if next, outcomes := fsm.Apply(t, t.Version+1, fsm.Entry{Commands: registration}); next == t {
		return fsm.Result{Index: t.Version, Outcomes: outcomes}, nil
	}
	return c.copyAcks.send(ctx, registration)
}

// admit returns an error unless the caller in ctx may propose cmd.
func (c *Committer) admit(ctx context.Context, cmd fsm.Command) error {
	remoteCaller, isRemote := peer.CallerOf(ctx)
	var caller admission.Caller // nil for this node's own proposals
	if isRemote {
		caller = remoteCaller
	}
	if err := admission.Check(fsm.Migrate(c.Store.Topology()), caller, cmd); err != nil {
		return err
	}
	register, ok := cmd.(fsm.RegisterNode)
	switch {
	case !ok:
		return nil
	case isRemote:
		return c.admitPeerRegistration(ctx, remoteCaller, register.Node)
	}
	return c.checkRegistration(register.Node)
}

// admitPeerRegistration checks a peer's record, and confirms that the peer is reachable at its RaftAddr.
// A response from that address also proves that the peer is alive, even if gossip still reports otherwise.
func (c *Committer) admitPeerRegistration(ctx context.Context, caller peer.Caller, record topology.Node) error {
	if err := c.verifyAdvertisedAddr(ctx, caller, record.RaftAddr); err != nil {
		return fmt.Errorf("RaftAddr %s: %w", record.RaftAddr, err)
	}
	if err := c.verifyAdvertisedAddr(ctx, caller, record.GossipAddr); err != nil {
		return fmt.Errorf("GossipAddr %s: %w", record.GossipAddr, err)
	}
	err := c.checkRegistration(record)
	if err != nil && !errors.Is(err, rebalance.ErrNotSeen) {
		return err
	}
	if reachErr := c.verifyReachable(ctx, record); reachErr != nil {
		return cmp.Or(err, reachErr)
	}
	if err == nil {
		return nil
	}
	// Contact the node now. Gossip alone needs seconds to bring news through a large cluster, and can take ten to find
	// a node again after a network partition.
	c.Gossip.AddSeeds([]string{record.GossipAddr})
	if revived := c.Gossip.MarkVerified(topology.MemberOf(&record)); revived {
		return c.checkRegistration(record)
	}
	return err
}

// checkRegistration returns an error if the record conflicts with another node, if gossip has
// not reported the node as alive, if a new cluster still waits for BootstrapExpect nodes, or if the node
// would copy from a primary that may have failed.
// Only topology.ErrInvalid and topology.ErrConflict are final.
func (c *Committer) checkRegistration(record topology.Node) error {
	t := fsm.Migrate(c.Store.Topology())
	err := rebalance.Admit(t, c.Gossip.Member, record)
	if err == nil {
		if len(t.Nodes) == 0 && c.ExpectedNodes > 0 {
			return membership.CheckFirstMember(record.ID, c.Self.ID, c.ExpectedNodes, c.Gossip.Members())
		}
		return rebalance.AwaitPrimaries(t, &record, c.Leases.IsUndecided)
	}
	if inUse, ok := errors.AsType[rebalance.InUseError](err); ok {
		isAboutToExit := inUse.Holder.RestartTTL != 0 || inUse.Holder.Intent == topology.IntentLeave
		if c.Leases.StateOf(inUse.Holder).Renewing && !isAboutToExit {
			return fsm.OutcomeConflict.Errorf("%w", err)
		}
		return fmt.Errorf("%w: %w", rebalance.ErrPreviousIncarnation, err)
	}
	if errors.Is(err, rebalance.ErrNotSeen) {
		return fmt.Errorf("%w at GossipAddr %s: is that open to all nodes, by UDP and by TCP?", err,
			record.GossipAddr)
	}
	return fsm.OutcomeInvalid.Errorf("%w", err)
}

// verifyReachable calls a registering node at its advertised RaftAddr, and checks that the same
// process responds. Its errors are retryable.
func (c *Committer) verifyReachable(ctx context.Context, record topology.Node) error {
	select {
	case c.admissions <- struct{}{}:
		defer func() { <-c.admissions }()
	case <-ctx.Done():
		return fsm.OutcomeUnavailable.Errorf("the leader %s is busy with other registrations: %w", c.Self.ID, ctx.Err())
	}
	timeout := ReachabilityTimeout
	if c.Leases.Remaining() == 0 && slices.Contains(c.Store.Voters(), record.UUID) {
		timeout = 2 * lease.MaxDuration // No quorum confirms the leases, so even a slow voter helps.
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	responder, err := c.Client.Identity(ctx, record.RaftAddr)
	if err != nil {
		advice := "open that port to all nodes, for packets of every size, " +
			"or set RaftAddr to an address that they can reach"
		if dial.DependsOnDNS(record.RaftAddr) { // If the name has vanished, the leader has dialed its former address.
			advice += "; also " + dial.UnresolvedAdvice
		}
		// Do not wrap err. The node would mistake it for the outcome of its own proposal.
		return fmt.Errorf("the leader %s cannot reach this node at its RaftAddr %s: %s: %v",
			c.Self.ID, record.RaftAddr, advice, err)
	}
	if responder.UUID != record.UUID || responder.Incarnation != record.Incarnation {
		return fmt.Errorf("at RaftAddr %s the leader %s finds node %s and not this one: correct DNS, or set "+
			"RaftAddr to the address at which other nodes reach this one",
			record.RaftAddr, c.Self.ID, responder.NodeID)
	}
	return nil
}

// verifyAdvertisedAddr resolves an address that the caller advertises, and checks that the caller may
// use it. It returns topology.ErrInvalid for a forbidden IP address. For a host name the error is
// retryable, because DNS may still have the previous address of a node that has moved.
func (c *Committer) verifyAdvertisedAddr(ctx context.Context, caller peer.Caller, addr string) error {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return fsm.OutcomeInvalid.Errorf("%w", err)
	}
	ips, fresh, err := c.Names.Resolve(ctx, host)
	if err != nil {
		return fmt.Errorf("resolve it: %w (%s)", err, dial.UnresolvedAdvice)
	}
	var rejections []error
	for _, ip := range ips {
		err := c.Allowed.CheckAdvertised(ip, caller.Source, caller.Local, caller.Secured, config.IsOwnAddress)
		if err == nil {
			return nil // Package listen checks the remaining addresses when they are dialed.
		}
		rejections = append(rejections, err)
	}
	if !fresh {
		return fmt.Errorf("DNS is unavailable, and the cached address is not allowed: %w", errors.Join(rejections...))
	}
	if dial.DependsOnDNS(addr) {
		return fmt.Errorf("waiting for the leader's DNS, which may be stale, to change from %v: %w", ips,
			errors.Join(rejections...))
	}
	return fsm.OutcomeInvalid.Errorf("%w", errors.Join(rejections...))
}

// approveRestart checks a restart announcement on the leader. On success it holds restartLock, and
// the caller must call unlock once the commit has finished or failed. Each check thus sees the
// previous announcement, and two nodes cannot both stop if the cluster can spare only one.
func (c *Committer) approveRestart(ctx context.Context, cmd fsm.ExpectRestart) (unlock func(), err error) {
	select {
	case c.restartLock <- struct{}{}:
	case <-ctx.Done():
		return nil, fsm.OutcomeUnavailable.Errorf("another restart is awaiting approval: %w", ctx.Err())
	}
	unlock = func() { <-c.restartLock }
	if err := admission.CheckRestart(c.Store.Topology(), c.Store.Voters(), cmd); err != nil {
		unlock()
		return nil, err
	}
	return unlock, nil
}

// commitOnce commits an entry. If an earlier attempt with the same ID has already changed the
// topology, it returns the result of that attempt instead.
func (c *Committer) commitOnce(ctx context.Context, entry fsm.Entry) (fsm.Result, error) {
	if earlier, ok := c.earlierResult(entry.ID); ok {
		return earlier, nil
	}
	result, err := c.commit(ctx, entry)
	// An earlier attempt may have been in flight during the first check.
	if earlier, ok := c.earlierResult(entry.ID); ok && err == nil && !result.Changed() {
		return earlier, nil
	}
	return result, err
}

// earlierResult returns the result of an applied entry with the given ID, if that entry changed the topology.
func (c *Committer) earlierResult(entryID string) (fsm.Result, bool) {
	receipt, ok := fsm.FindReceipt(c.Store.Topology(), entryID)
	if !ok || !receipt.Changed {
		return fsm.Result{}, false
	}
	return fsm.Result{Index: receipt.Index, Outcomes: []fsm.Outcome{{Kind: fsm.OutcomeChanged}}}, true
}

// commit timestamps an entry, appends it to the Raft log, and waits until it is applied.
func (c *Committer) commit(ctx context.Context, entry fsm.Entry) (fsm.Result, error) {
	entry.At = time.Now().UnixMilli()
	return c.Store.Commit(ctx, entry)
}

// commitAcks commits a batch of acknowledgements. The batch belongs to several senders, so the
// commit uses the node's context instead of one of theirs.
func (c *Committer) commitAcks(cmds []fsm.Command) (fsm.Result, error) {
	ctx, cancel := context.WithTimeout(c.Lifetime, ackCommitTimeout)
	defer cancel()
	return c.commit(ctx, fsm.Entry{Commands: cmds})
}

// splitVoteTimeout limits how long the leader waits for the nodes to report whether they can split.
const splitVoteTimeout = time.Second

// collectSplitVotes asks all active nodes, including this one, whether they can split their data.
func (c *Committer) collectSplitVotes(ctx context.Context) []admission.SplitVote {
	ctx, cancel := context.WithTimeout(ctx, splitVoteTimeout)
	defer cancel()
	active := c.Store.Topology().ActiveNodes()
	votes := make([]admission.SplitVote, len(active))
	var requests sync.WaitGroup
	for i, n := range active {
		requests.Go(func() { votes[i] = c.requestSplitVote(ctx, n) })
	}
	requests.Wait()
	return votes
}

// requestSplitVote asks one node whether it can split its data.
func (c *Committer) requestSplitVote(ctx context.Context, n *topology.Node) admission.SplitVote {
	if n.UUID == c.Self.UUID {
		return c.OwnSplitVote()
	}
	response, err := c.Client.Identity(ctx, n.RaftAddr)
	return admission.SplitVote{
		NodeID: n.ID, Incarnation: response.Incarnation, CanSplit: response.Splits, Obstacle: response.SplitObstacle,
		Err: err,
	}
}

// collectResponders calls all active nodes, and returns the value of fsm.RebuildTables.Responders.
func (c *Committer) collectResponders(ctx context.Context) map[string]uint64 {
	ctx, cancel := context.WithTimeout(ctx, membership.RegistrationTimeout/2)
	defer cancel()
	responders := map[string]uint64{c.Self.ID: c.Self.Incarnation}
	var mu sync.Mutex
	var requests sync.WaitGroup
	for _, n := range c.Store.Topology().Nodes {
		if n.State != topology.NodeActive || n.UUID == c.Self.UUID {
			continue
		}
		requests.Go(func() {
			if response, err := c.Client.Identity(ctx, n.RaftAddr); err == nil && response.UUID == n.UUID {
				mu.Lock()
				defer mu.Unlock()
				responders[n.ID] = response.Incarnation
			}
		})
	}
	requests.Wait()
	return responders
}
