package join

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
)

const (
	// recallInterval is how often a voter recalls each missing member. It also limits one recall.
	recallInterval = 500 * time.Millisecond
	// bootstrapListenPeriod is how long a node listens for an existing cluster before it bootstraps
	// a new one. It must exceed recallInterval.
	bootstrapListenPeriod = 700 * time.Millisecond
	// recallWait is how much longer the node listens after the first call from another cluster, to
	// learn which members that cluster expects at this address.
	recallWait = 3 * recallInterval
	// leaderlessListenPeriod replaces bootstrapListenPeriod once a cluster has called without a recall.
	// Such a cluster has no leader, so its nodes may be restarting.
	leaderlessListenPeriod = 15 * time.Second
)

// errRecalled means that an existing cluster expects this node at its address.
var errRecalled = errors.New("this node would start a second cluster")

// Recaller sends the recalls of a running node. All fields are required.
type Recaller struct {
	Self    string // the node's UUID
	Port    *peer.Port
	Gossip  *gossip.Gossip
	Store   *raftstore.Store
	Changed *wakeup.Set      // signaled when the topology, the Raft configuration or gossip may have changed
	Storage topology.Storage // the node's own
}

// Run recalls the missing members whenever this node has to. It returns nil when ctx is canceled.
func (r Recaller) Run(ctx context.Context) error {
	changed, unsubscribe := r.Changed.Subscribe()
	defer unsubscribe()
	for ctx.Err() == nil {
		due := r.dueRecalls()
		if len(due) == 0 {
			wakeup.Wait(ctx, changed)
			continue
		}
		round, cancel := context.WithTimeout(ctx, recallInterval)
		var recalls sync.WaitGroup
		for _, recall := range due {
			// An error is the normal result, because usually no process has the address.
			recalls.Go(func() { _ = r.Port.Recall(round, recall.addr, recall.member) })
		}
		<-round.Done()
		cancel()
		recalls.Wait()
	}
	return nil
}

// recall is a call to the address of a missing member. The zero tag means that the member's name is unknown.
type recall struct {
	addr   string
	member peer.MemberTag
}

// dueRecalls returns the recalls that this node must send.
//
// Usually only voters send them. But nodes without storage give up their votes when they stop, so after a stop of the
// whole cluster the only voter may be the last node to start. The others send the recalls until they know a leader.
func (r Recaller) dueRecalls() []recall {
	leader, _ := r.Store.Leader()
	actsForVoters := r.Storage == topology.StorageNone && leader == ""
	if !r.Store.IsVoter() && !actsForVoters {
		return nil
	}
	t := r.Store.Topology()
	var due []recall
	for _, member := range membership.RecallTargets(t, r.isAlive, r.Store.Voters()) {
		due = append(due, recall{member.RaftAddr, peer.NewMemberTag(t.Config.ClusterName, member.ID)})
	}
	// A restarted voter applies its log only when there is a leader. Until then it knows only the addresses.
	for _, server := range r.Store.Members() {
		if server.UUID != r.Self && t.NodeByUUID(server.UUID) == nil && !r.isAlive(server.UUID) {
			due = append(due, recall{addr: server.Address})
		}
	}
	if stored := r.Store.BootstrapNode(); stored.ID != "" && stored != t.BootstrapNode {
		due = append(due, recall{addr: stored.RaftAddr}) // Members omits it if it is retired.
	}
	return due
}

// isAlive reports whether gossip considers a node to be running.
func (r Recaller) isAlive(uuid string) bool {
	gossiped, _ := r.Gossip.Member(uuid)
	return gossiped.State == topology.MemberAlive
}

// listenForRecalls listens on the cluster port, and returns nil if the node may bootstrap the cluster with
// the given ID. It returns errRecalled if a cluster expects this node. A cluster that expects only other
// nodes is no obstacle, because addresses are reused.
func (j *Joiner) listenForRecalls(ctx context.Context, clusterID string) error {
	port, err := j.ports.ListenCluster(clusterID, slog.New(slog.DiscardHandler))
	if err != nil {
		return fmt.Errorf("%w: %w", errCannotJoin, err)
	}
	portCtx, closePort := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer closePort()
	running.Go(func() { _ = port.Run(portCtx) }) // A failure recurs when the node opens the port again.

	timer := time.NewTimer(bootstrapListenPeriod)
	defer timer.Stop()
	if j.calledWithoutRecall {
		timer.Reset(leaderlessListenPeriod)
	}
	bestCalls := make(map[peer.ClusterTag]peer.OtherClusterCall) // a recall if there was one, or else any call
	for {
		select {
		case call := <-port.OtherClusterCalls():
			if call.Recalled == j.memberTag() {
				return fmt.Errorf("%w: %s", errRecalled, j.describeExistingCluster(call.From))
			}
			if len(bestCalls) == 0 {
				timer.Reset(recallWait)
			}
			if !bestCalls[call.Cluster].IsRecall() {
				bestCalls[call.Cluster] = call
			}
		case <-timer.C:
			return j.checkCallers(bestCalls)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// checkCallers returns a retryable error if a cluster has called without saying which node it expects.
func (j *Joiner) checkCallers(bestCalls map[peer.ClusterTag]peer.OtherClusterCall) error {
	for _, call := range bestCalls {
		if !call.IsRecall() {
			j.calledWithoutRecall = true
			return fmt.Errorf("DataDir %s is empty, and the cluster of the node at %s expects a member "+
				"at RaftAddr %s: waiting until it has a leader and names that member; "+
				"to bootstrap a separate cluster now, choose another RaftAddr",
				j.config.DataDir, call.From, j.config.RaftAddr)
		}
	}
	for _, call := range bestCalls {
		j.logger.Warn("bootstrapping at the address of another cluster's missing node: "+
			`if that node will not return, "clusterkit remove NODE --force" in that cluster stops its calls`,
			"raft_addr", j.config.RaftAddr, "from", call.From)
	}
	return nil
}

// memberTag returns the tag by which a cluster recalls a node with these options.
func (j *Joiner) memberTag() peer.MemberTag {
	return peer.NewMemberTag(j.config.Cluster.ClusterName, j.config.NodeID)
}

// describeExistingCluster explains that an existing cluster has recalled this bootstrap node,
// and how to fix that.
func (j *Joiner) describeExistingCluster(from string) string {
	advice := "to join it as a new node, set JoinAddr to the HTTP address of one of its members, instead of " +
		"Bootstrap (the default of node-1)"
	if len(j.config.BootstrapMembers) > 0 {
		advice = "it joins as a new node as soon as another node in InitialMembers responds"
	}
	if j.config.DiscoversMembers() {
		advice = "it joins as a new node as soon as JoinAddr leads to a member"
	}
	return fmt.Sprintf("DataDir %s is empty, and the cluster of the node at %s knows node %s at RaftAddr %s: %s; "+
		"to bootstrap a separate cluster, choose another Config.ClusterName, NodeID or RaftAddr, or run "+
		`"clusterkit remove %[3]s --force" in the existing cluster (twice if it still lists the node)`,
		j.config.DataDir, from, j.config.NodeID, j.config.RaftAddr, advice)
}

// WatchForSplitBrain returns ErrRefused if this node has just bootstrapped a cluster, is still alone in it, and is
// recalled by another cluster. The node was a member of that cluster and has lost its DataDir. If it kept running, both
// clusters would own every partition (split brain). current returns the node's topology. The function returns nil when
// ctx is canceled, or after it has logged a recall that came too late.
func (j *Joiner) WatchForSplitBrain(ctx context.Context, port *peer.Port, current func() *topology.Topology) error {
	for {
		var call peer.OtherClusterCall
		select {
		case call = <-port.OtherClusterCalls():
		case <-ctx.Done():
			return nil
		}
		if call.Recalled != j.memberTag() {
			continue
		}
		if j.identity.Incarnation() > 1 || len(current().Nodes) > 1 {
			j.logger.Error("another cluster with the same name expects this node: there may be two clusters "+
				"where there should be one", "from", call.From)
			return nil
		}
		reason := "this node has bootstrapped a second cluster: first wipe its DataDir, which belongs to that " +
			"cluster. At startup: " + j.describeExistingCluster(call.From)
		return errors.Join(fmt.Errorf("%w: %s", ErrRefused, reason), j.identity.MarkLeft(reason))
	}
}
