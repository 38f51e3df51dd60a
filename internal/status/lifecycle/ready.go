package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/mesh"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
)

// Readiness decides whether a node can serve requests, and explains why not. Its methods are safe for concurrent use.
type Readiness struct {
	Config    *config.Config
	Logger    *slog.Logger
	Lifetime  context.Context // canceled when the node terminates
	Tracker   *Tracker
	Ownership *ownership.Manager
	Workloads *attach.WorkloadSlot
	Tables    func() attach.Tables // returns nil without tables
	// ResolveOwnNames returns an error if a host name by which the other nodes find this one does not resolve.
	ResolveOwnNames func(context.Context) error
	// Peers returns nil until the node has found its cluster. The node sets Log and Identity before that ends.
	Peers    func() *mesh.Directory
	Log      *Log
	Identity *raftstore.Identity
	// RegistrationError is the error of the latest registration attempt, if it was logged as a warning.
	RegistrationError atomic.Pointer[string]

	joinError atomic.Pointer[string] // the error of the latest failed join attempt
	nameError atomic.Pointer[string] // the latest error of ResolveOwnNames, while WatchOwnNames runs
	wasReady  atomic.Bool            // true once all checks have passed
	isLeaving atomic.Bool            // follows IntentLeave, and outlasts the removal of the node's record
	awaited   sync.Map               // the IDs of the partitions whose copies this process has waited for
}

// Ready returns the checks behind GET /ready. The node can serve requests if all of them pass.
func (r *Readiness) Ready() []ckhttp.Check {
	checks := r.Checks()
	if allPass(checks) {
		r.Log.logReady()
		r.wasReady.Store(true)
	}
	return checks
}

// Observe updates the node's state after it has published t. self is the node's record.
func (r *Readiness) Observe(t *topology.Topology, self *topology.Node) {
	r.Tracker.Apply(topologyEvent(t, self))
	if listed := t.NodeByUUID(self.UUID); listed != nil {
		r.isLeaving.Store(listed.Intent == topology.IntentLeave)
		r.recordAwaited(t, listed)
	}
}

// recordAwaited remembers the partitions for which a node that has started empty waits in t. The checks cannot do that,
// because they may not run before a source fails.
func (r *Readiness) recordAwaited(t *topology.Topology, self *topology.Node) {
	if r.wasReady.Load() {
		return
	}
	isNewOwner := self.Newcomer || (r.Identity.Incarnation() == 1 && !self.ForwardOnly)
	for _, p := range t.Partitions {
		local := p.Replica(self.ID)
		isEmpty := isNewOwner || self.Storage == topology.StorageVolatile || (local != nil && local.Emptied)
		if isEmpty && p.Primary != "" && awaitsCopy(t, p, self.ID, isNewOwner) {
			r.awaited.Store(p.ID, true)
		}
	}
}

// WasReady reports whether all checks of Ready have ever passed.
func (r *Readiness) WasReady() bool { return r.wasReady.Load() }

// ExpectsCalls reports whether the node has been ready, and is neither leaving nor stopping.
func (r *Readiness) ExpectsCalls() bool {
	return r.wasReady.Load() && !r.isLeaving.Load() && r.Tracker.State().IsRunning()
}

// allPass reports whether every check passes.
func allPass(checks []ckhttp.Check) bool {
	return !slices.ContainsFunc(checks, func(c ckhttp.Check) bool { return !c.OK })
}

// Checks evaluates the checks of Ready, without recording that the node has been ready.
func (r *Readiness) Checks() []ckhttp.Check {
	// Read the state first. The topology is then at least as recent as the one that caused the state.
	current := r.Tracker.State()
	t := r.Ownership.Topology()
	peers := r.Peers()
	serving := t.Bootstrapped() && peers.HasQuorum()
	return []ckhttp.Check{
		r.memberCheck(current, peers), leaderCheck(peers, serving), r.replicasCheck(peers, t), servedCheck(t, serving),
	}
}

// memberCheck passes only in StateMember. peers is nil until the node has found its cluster.
func (r *Readiness) memberCheck(current State, peers *mesh.Directory) ckhttp.Check {
	check := ckhttp.Check{Name: "member"}
	switch current {
	case StateMember:
		check.OK = true
	case StateNew, StateJoining:
		check.Detail = r.describeJoining(peers)
	case StateLeaving:
		check.Detail = "the node is drained and is leaving the cluster"
	case StateStopping, StateStopped:
		check.Detail = "the node is stopping"
	case StateExited:
		check.Detail = "the node has terminated"
	}
	return check
}

// describeJoining explains why the node is not a member yet.
func (r *Readiness) describeJoining(peers *mesh.Directory) string {
	detail := "the node is not a member yet"
	lastError := r.joinError.Load()
	if peers != nil {
		lastError = r.RegistrationError.Load()
		if r.Identity.Incarnation() > 1 {
			detail = "the node has not rejoined its cluster yet"
		}
	}
	var causes []string
	for _, cause := range []*string{r.nameError.Load(), lastError} {
		if cause != nil {
			causes = append(causes, *cause)
		}
	}
	if len(causes) > 0 {
		detail += ": " + strings.Join(causes, "; ")
	}
	return detail
}

// leaderCheck passes while the node knows a leader and may serve. Without a quorum it names the missing voters.
func leaderCheck(peers *mesh.Directory, serving bool) ckhttp.Check {
	check := ckhttp.Check{Name: "leader", Detail: "no Raft leader is known"}
	if peers == nil {
		return check
	}
	leader, _ := peers.Store.Leader()
	wait := peers.QuorumWait()
	switch {
	case wait.Needed > 0:
		check.Detail = wait.String()
	case leader == "": // Keep the default detail.
	case !serving:
		check.Detail = "no quorum has confirmed a lease for this node: it serves nothing"
	default:
		check.OK = true
		check.Detail = ""
	}
	return check
}

// ExplainNoQuorum says why a node that holds no lease has no cluster or no leader.
func (r *Readiness) ExplainNoQuorum() string {
	if r.Tracker.State() == StateNew {
		return "the node has not started: call Start or Run first"
	}
	peers := r.Peers()
	cause := leaderCheck(peers, false).Detail
	if check := r.memberCheck(r.Tracker.State(), peers); !check.OK {
		return check.Detail + "; " + cause
	}
	return cause
}

// replicasCheck passes when the node's replicas are in-sync, and its state machines work. Once the node has been ready,
// the check always passes, so that a later rebalance or fault does not take the node out of service.
func (r *Readiness) replicasCheck(peers *mesh.Directory, t *topology.Topology) ckhttp.Check {
	check := ckhttp.Check{Name: "replicas_in_sync"}
	switch {
	case r.wasReady.Load(): // The check passes.
	case peers == nil || !t.Bootstrapped():
		check.Detail = "the node has not loaded the partition map yet"
	default:
		// A new node may replace another one, but only in the roles that it accepts.
		isNewNode := r.Identity.Incarnation() == 1
		isNewOwner, isNewVoter := isNewNode && !r.Config.ForwardOnly, isNewNode && !r.Config.NonVoter
		check.Detail = cmp.Or(PendingReplicaWork(t, r.Config.NodeID, isNewOwner), r.describeLostSource(peers, t))
		check.Detail = cmp.Or(r.Workloads.Get().ReadyObstacle(), check.Detail)
		if tables := r.Tables(); tables != nil {
			check.Detail = cmp.Or(tables.ReadyObstacle(), check.Detail)
		}
		if check.Detail == "" && isNewVoter && mustWaitForVote(t, r.Config.NodeID, peers.Store.Consensus().Voters) {
			check.Detail = "the node has no vote yet, and the quorum cannot survive the loss of another voter"
		}
	}
	check.OK = check.Detail == ""
	return check
}

// describeLostSource extends the wait of a node that has started empty, while a partition that it was waiting for is
// offline. PendingReplicaWork ignores such a partition.
//
// Suppose that the last old pod crashes while it is being copied. If this node became ready, the rollout would delete
// that pod's disk. The node therefore waits until the pod returns, or an operator accepts the loss. It does not wait
// for a node that it has never seen: after a power failure, that node may be the next to start.
func (r *Readiness) describeLostSource(peers *mesh.Directory, t *topology.Topology) string {
	self := t.Node(r.Config.NodeID)
	// A node that has lost its data in a restart is also a newcomer, but may be an old member.
	isRestarted := self != nil && self.Newcomer && self.StoreGeneration == 0 && r.Identity.Incarnation() > 1
	for _, p := range t.Partitions {
		_, wasAwaited := r.awaited.Load(p.ID)
		status, _ := t.OfflineStatus(p)
		for _, id := range status.AwaitedNodes {
			_, isSeen := peers.Gossip.Member(t.Node(id).UUID)
			if (wasAwaited && isSeen) || (isRestarted && wasLostBeforeRestart(t, self, t.Node(id), peers.Store)) {
				return fmt.Sprintf("%s is offline, and cannot be copied: bring back %s with its data, or "+
					"accept the loss with promote or remove --force, as clusterkit status advises", p.ID, id)
			}
		}
	}
	return ""
}

// wasLostBeforeRestart reports whether source has failed since the new node self first joined, so that an earlier
// process of self has seen it. To rule out a power failure, that process must have logged the failure, or some node
// must have run all that time.
func wasLostBeforeRestart(t *topology.Topology, self, source *topology.Node, log *raftstore.Store) bool {
	hasKeptRunning := func(n *topology.Node) bool { return t.Active(n.ID) && n.StateIndex < self.JoinIndex }
	return self.Storage == topology.StorageDurable && source.StateIndex > self.JoinIndex &&
		(source.StateIndex <= log.StartIndex || slices.ContainsFunc(t.Nodes, hasKeptRunning))
}

// servedCheck fails while this node may serve no partition. Offline partitions appear in the
// detail but do not fail the check. Otherwise nodes that start in sequence would wait for each other.
func servedCheck(t *topology.Topology, serving bool) ckhttp.Check {
	check := ckhttp.Check{Name: "partitions_served", OK: serving}
	if !serving {
		check.Detail = "the node serves no partitions until a quorum confirms it"
		return check
	}
	var offline []string
	for _, problem := range health.Offline(t) {
		offline = append(offline, problem.String())
	}
	check.Detail = strings.Join(offline, "\n")
	return check
}

// PendingReplicaWork describes what a starting node waits for before it is ready, or returns "".
//
// Every node waits for its own replicas. An owner with a new DataDir also waits until no partition lacks redundancy,
// because a rollout deletes an old node as soon as this one is ready. A restarted node replaces no other node, so it
// skips that wait, unless the restart has interrupted it or has lost volatile data.
func PendingReplicaWork(t *topology.Topology, nodeID string, isNewOwner bool) string {
	self := t.Node(nodeID)
	isNewOwner = isNewOwner || (self != nil && self.Newcomer)
	lacksHook := self != nil && t.NeedsCopyHook(self)
	var waiting []*topology.Partition
	for _, p := range t.Partitions {
		local := p.Replica(nodeID)
		isInSync := local != nil && local.State == topology.ReplicaInSync
		switch {
		case p.Primary == "" && (isInSync || isNewOwner) && t.CanElect(p):
			return p.ID + " is about to be served by its newest copy"
		case p.Primary == "" && p.Epoch == 0 && self != nil && self.CanTakeReplicas():
			return p.ID + " is about to get its first replicas"
		case p.Primary == "": // The partition waits for other nodes, which must not block this one.
		case local != nil && local.HasBadData(): // The node's other replicas keep serving during the repair.
		case local != nil && local.NeedsCopy() && lacksHook:
			return topology.ReasonNoCopyHook
		case awaitsCopy(t, p, nodeID, isNewOwner):
			waiting = append(waiting, p)
		}
	}
	if len(waiting) == 0 || (!isNewOwner && self != nil && self.StoreUsesWrite && allNodesMustCatchUp(t)) {
		return ""
	}
	return fmt.Sprintf("%d of %d partitions need a copy before another node may stop: %s",
		len(waiting), len(t.Partitions), describeCopies(t, waiting))
}

// awaitsCopy reports whether a starting node waits for a copy of p, to itself or to another node.
//
// It also waits for a copy that has failed, even if another node has replaced it, because a rollout must stop at a
// build that cannot copy. But if the copy fails on several nodes, or if this one has other replicas in sync, the source
// is more likely at fault. The rollout may then bring the fix.
func awaitsCopy(t *topology.Topology, p *topology.Partition, nodeID string, isNewOwner bool) bool {
	local := p.Replica(nodeID)
	failsElsewhere := func(r topology.Replica) bool { return r.CopyFailed() && r.Node != nodeID }
	isInSync := func(q *topology.Partition) bool { return q.Replica(nodeID) != nil && q.Replica(nodeID).Intact() }
	isExcused := local != nil && local.CopyFailed() &&
		(slices.ContainsFunc(p.Replicas, failsElsewhere) || slices.ContainsFunc(t.Partitions, isInSync))
	return (local != nil && local.NeedsCopy() && !isExcused) || (isNewOwner && t.LacksRedundancy(p)) ||
		(isNewOwner && refusesFirstWrites(t, p, t.Node(nodeID)))
}

// refusesFirstWrites reports whether a new cluster refuses the node's writes to p until another initial member has a
// copy. OnPartitionChange alone is no reason to wait: such a program need not call Write, and its copies take seconds.
func refusesFirstWrites(t *topology.Topology, p *topology.Partition, self *topology.Node) bool {
	return len(t.UnseenMembers) > 0 && t.LacksMinimum(p) && self != nil &&
		(self.HasTables || self.StoreUsesWrite || self.Hooks&topology.HookTransition != 0)
}

// allNodesMustCatchUp reports whether all partitions accept writes, but each active node with replicas has one that
// has gone out. That follows a stop of all nodes. If each waited for its copies, none would take requests.
func allNodesMustCatchUp(t *topology.Topology) bool {
	mustCatchUp := make(map[string]bool)
	for _, p := range t.Partitions {
		if p.Primary == "" || t.LacksMinimum(p) {
			return false
		}
		for _, r := range p.Replicas {
			isTarget := p.Move != nil && p.Move.To == r.Node
			if t.Active(r.Node) {
				mustCatchUp[r.Node] = mustCatchUp[r.Node] || (r.NeedsCopy() && !isTarget)
			}
		}
	}
	return !slices.Contains(slices.Collect(maps.Values(mustCatchUp)), false)
}

// describeCopies names one copy of the given partitions. It prefers a failed one, because that may need an operator.
func describeCopies(t *topology.Topology, partitions []*topology.Partition) string {
	var running, waiting string
	if len(t.UnseenMembers) > 0 && t.DataNodeCount() < 2 {
		return "a write needs two nodes: start one of " + strings.Join(t.UnseenMembers, ", ")
	}
	for _, p := range partitions {
		for _, r := range p.Replicas {
			switch {
			case !t.Active(r.Node):
			case r.CopyFailed():
				return fmt.Sprintf("the copy of %s to %s has failed, and will be retried; see that node's log",
					p.ID, r.Node)
			case r.State == topology.ReplicaLearner && running == "":
				running = p.ID + " is still copying to " + r.Node
			case r.State == topology.ReplicaOut && waiting == "":
				waiting = p.ID + " waits for its copy to " + r.Node + "; if that lasts, see that node's log"
			}
		}
	}
	return cmp.Or(running, waiting, "none is copying; if that lasts, check the disk space with clusterkit status")
}

// mustWaitForVote reports whether the node is not a voter while the loss of one more voter would
// break the quorum. A rolling replacement of machines must not continue until the node has a vote.
func mustWaitForVote(t *topology.Topology, nodeID string, voters []string) bool {
	liveVoters := 0
	for _, uuid := range voters {
		n := t.NodeByUUID(uuid)
		switch {
		case n == nil:
		case n.ID == nodeID:
			return false
		case n.Stays():
			liveVoters++
		}
	}
	return t.EffectiveSettings().MaxVoters > 1 && liveVoters-1 <= len(voters)/2
}

// Poll calls Ready, so that the node logs "node is ready" even if no probe calls it.
//
// Once Ready has passed, it never checks the node's replicas again. A node that has just registered
// has no replicas yet, so it could pass too early. The checks must therefore pass twice in a row
// before Poll calls Ready. The longer they fail, the less often they run, because many nodes may be waiting like this.
func (r *Readiness) Poll(ctx context.Context) error {
	started, passedBefore := time.Now(), false
	for delay := lifecyclePollInterval; !r.wasReady.Load() && wakeup.Sleep(ctx, delay); {
		passed := allPass(r.Checks())
		delay = lifecyclePollInterval
		if !passed {
			delay = min(max(delay, time.Since(started)/4), time.Second)
		}
		if passed && passedBefore {
			r.Ready()
		}
		passedBefore = passed
	}
	return nil
}

// WatchOwnNames explains a slow join if the node cannot resolve its own name. It returns once the names resolve, or the
// node has joined.
//
// Suppose that Kubernetes publishes the name app-0.app-nodes only while that pod is ready. No node can then reach
// another, so none becomes ready. The join itself shows only missing peers, which look as if they had not started.
// But a node knows that it has started itself, so its own missing name reveals the cause. (The full name of a pod
// is also in its hosts file. With such names, only the errors about its peers give the advice.)
//
// The node warns once, and Ready repeats the reason. The first lookup waits, because a new name takes time to appear.
func (r *Readiness) WatchOwnNames(ctx context.Context) error {
	defer r.nameError.Store(nil)
	for wakeup.Sleep(ctx, membership.JoinWarningDelay) && r.Tracker.State() == StateJoining {
		err := r.ResolveOwnNames(ctx)
		if err == nil || ctx.Err() != nil {
			return nil
		}
		if previous := r.nameError.Swap(new(err.Error())); previous == nil {
			r.Logger.Warn("node cannot resolve its own name", "error", err)
		}
	}
	return nil
}

// readyPollInterval is how often WaitReady evaluates the readiness checks. It polls because
// the checks also depend on the Raft leader and the voters, whose changes wake no subscriber.
const readyPollInterval = 20 * time.Millisecond

// WaitReady blocks until every check of Ready passes, the node stops, or ctx is done.
func (r *Readiness) WaitReady(ctx context.Context) error {
	for {
		started := time.Now()
		if current := r.Tracker.State(); current.WasStopCalled() || current.IsTerminated() {
			if err := r.Tracker.Err(); err != nil {
				return err
			}
			return ownership.ErrStopped
		}
		failures := DescribeFailures(r.Ready())
		if failures == "" {
			return nil
		}
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("clusterkit: node is not ready: %s: %w", failures, err)
		}
		select {
		case <-time.After(readyPollInterval + 10*time.Since(started)): // The checks visit every partition.
		case <-ctx.Done():
		case <-r.Lifetime.Done():
		}
	}
}

// DescribeFailures lists the failing checks on one line. It returns "" if all checks pass.
func DescribeFailures(checks []ckhttp.Check) string {
	var failures []string
	for _, check := range checks {
		if check.OK {
			continue
		}
		failure := check.Name
		if check.Detail != "" {
			failure += " (" + strings.ReplaceAll(check.Detail, "\n", "; ") + ")"
		}
		failures = append(failures, failure)
	}
	return strings.Join(failures, ", ")
}

// RecordJoinFailure logs a failed join and saves the error for Ready. Early failures are logged at
// debug level, because nodes that start together must wait for the bootstrap node.
func (r *Readiness) RecordJoinFailure(err error, waited time.Duration) {
	if r.Lifetime.Err() != nil {
		return // The attempt failed because the node was stopped.
	}
	message := err.Error()
	r.joinError.Store(&message)
	level := slog.LevelWarn
	if waited < membership.JoinWarningDelay {
		level = slog.LevelDebug
	}
	r.Logger.Log(r.Lifetime, level, "cannot join the cluster yet, retrying", "error", err)
}
