package join

import (
	"bytes"
	"context"
	"encoding/binary"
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
			recalls.Go(func() { r.send(round, recall) })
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

// send sends a recall. Usually that fails, because no process has the address. If one has, it gets the date too.
func (r Recaller) send(ctx context.Context, c recall) {
	if err := r.Port.Recall(ctx, c.addr, c.member); err == nil && c.member != (peer.MemberTag{}) {
		_ = r.Port.Recall(ctx, c.addr, datedTag(c.member, r.Store.Topology()))
	}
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
	if stored := r.Store.LastKnownTopology().BootstrapNode; stored.ID != "" && stored != t.BootstrapNode {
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

// WatchForSplitBrain returns ErrRefused if this node is alone in its cluster, and an earlier cluster recalls it. The
// node was a member of that cluster, has lost its DataDir, and has bootstrapped again. If it kept running, both
// clusters would own every partition (split brain). The function returns nil when ctx is canceled.
func (m *RecordMaintainer) WatchForSplitBrain(ctx context.Context, port *peer.Port) error {
	var logOnce sync.Once
	for {
		var call peer.OtherClusterCall
		select {
		case call = <-port.OtherClusterCalls():
		case <-ctx.Done():
			return nil
		}
		t := m.Store.Topology()
		// Until its registration, a restarted node may be replaying the entries from a time when it was alone.
		isAlone := len(t.Nodes) == 1 && membership.WasRegistered(t, m.Self)
		if isAlone && isFromEarlierCluster(call.Recalled, m.memberTag(), t, m.identity.Incarnation() == 1) {
			return m.refusePermanently("this node has bootstrapped a second cluster, and only its DataDir has the " +
				"writes since then: move that directory aside and keep it. The node then finds that " +
				m.describeExistingCluster(call.From) + `. To save those writes with "clusterkit backup", or to keep ` +
				"this cluster, give the node another RaftAddr; to start it there")
		}
		if call.Recalled == m.memberTag() {
			logOnce.Do(func() {
				m.logger.Error("another cluster with the same name expects this node: there may be two clusters "+
					"where there should be one", "from", call.From)
			})
		}
	}
}

// dateOffset is where the date begins in the result of datedTag.
const dateOffset = len(peer.MemberTag{}) - 8

// datedTag returns member with its end replaced by the time at which the cluster of t was bootstrapped or last
// restored. To release 0.1.0, it looks like the tag of another node.
func datedTag(member peer.MemberTag, t *topology.Topology) peer.MemberTag {
	binary.BigEndian.PutUint64(member[dateOffset:], t.Offsets.Revision) // The tokens begin at the wall clock.
	return member
}

// isFromEarlierCluster reports whether a recall is for the node self, from a cluster that existed before that of t.
//
// In the node's first run, every other cluster that knows it is earlier. Later, the node may instead have regained its
// first volume, and be recalled by a cluster that formed while that was missing. Only the date tells them apart.
func isFromEarlierCluster(recalled, self peer.MemberTag, t *topology.Topology, isFirstRun bool) bool {
	if recalled == self {
		return isFirstRun
	}
	isForSelf := bytes.Equal(recalled[:dateOffset], self[:dateOffset])
	return isForSelf && binary.BigEndian.Uint64(recalled[dateOffset:]) < t.Offsets.Revision
}
