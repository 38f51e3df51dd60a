package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/membership"
	"github.com/skshohagmiah/clusterkit/internal/control/ownership"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
)

const (
	// lifecyclePollInterval is how often the lifecycle log checks a condition that it waits for.
	lifecyclePollInterval = 100 * time.Millisecond
	// quorumWarningDelay is how long a quorum must be unreachable before the node warns.
	// Nodes that start together find each other sooner.
	quorumWarningDelay = 2 * time.Second
	// refusalWarningDelay is how long partitions must refuse writes before the node warns. The first copies of a
	// new cluster finish sooner.
	refusalWarningDelay = 2 * time.Second
)

// logStarted logs the node's addresses. The HTTP listener must be open, so that its port is known.
func (n *Node) logStarted() {
	scheme := "http://"
	if n.config.TLS != nil && n.config.TLS.HTTP != config.HTTPPlain {
		scheme = "https://"
	}
	n.logger.Info("node started", "node", n.config.NodeID, "http", n.httpAddr, "raft", n.config.RaftAddr,
		"gossip", n.config.GossipAddr, "data_dir", n.config.DataDir, "dashboard", scheme+n.httpAddr+"/ui")
}

// lifecycleLog logs the changes of a member and its peers. It only observes, and is safe for concurrent use.
type lifecycleLog struct {
	logger         *slog.Logger
	self           *topology.Node
	ownership      *ownership.Manager
	store          *raftstore.Store
	peers          *directory
	clusterChanged *wakeup.Set

	joinedLogged sync.Once
	readyLogged  sync.Once
}

// logJoined logs that the node is a member of t. Only the first call logs.
func (l *lifecycleLog) logJoined(t *topology.Topology) {
	l.joinedLogged.Do(func() {
		l.logger.Info("node joined the cluster", "node", l.self.ID, "cluster", t.Config.ClusterName,
			"nodes", len(t.Nodes))
	})
}

// logReady logs that the node is ready. Only the first call logs.
func (l *lifecycleLog) logReady() {
	l.readyLogged.Do(func() {
		l.logJoined(l.ownership.Topology()) // Make sure that the join is logged first.
		l.logger.Info("node is ready", "node", l.self.ID)
	})
}

// logMembership logs when this node joins, and from then on when a peer goes down or returns,
// and when the impairment of a node changes.
func (l *lifecycleLog) logMembership(ctx context.Context) error {
	published, unsubscribe := l.ownership.Subscribe()
	defer unsubscribe()
	var previous *topology.Topology // the last topology examined; nil until the node has joined
	for {
		t := l.ownership.Topology()
		switch {
		case previous != nil:
			for _, event := range peerEvents(previous, t, l.self.ID) {
				l.logger.LogAttrs(ctx, slog.LevelInfo, event.message, event.attrs()...)
			}
			l.logImpairments(previous, t)
			l.logProblems(previous, t)
			previous = t
		case membership.IsRegistered(t, l.self):
			l.logJoined(t)
			previous = t
		}
		if !wakeup.Wait(ctx, published) {
			return nil
		}
	}
}

// The messages of peer events.
const (
	peerJoined   = "peer joined"
	peerDown     = "peer is down"
	peerReturned = "peer returned"
)

// peerEvent is a change in the state of another node.
type peerEvent struct {
	message string
	peer    *topology.Node
	reason  topology.DownReason // empty unless the peer went down for a known reason
}

// attrs returns the log attributes of the event. The version distinguishes a peer's
// second failure from its first, which the logger would otherwise drop as a repetition.
func (e peerEvent) attrs() []slog.Attr {
	attrs := []slog.Attr{slog.String("peer", e.peer.ID), slog.String("http", e.peer.IP)}
	if e.reason != "" {
		attrs = append(attrs, slog.String("reason", string(e.reason)))
	}
	return append(attrs, slog.Uint64("version", e.peer.StateIndex))
}

// peerEvents returns what happened to the nodes other than self between two topologies.
// The topologies need not be consecutive, so one peer can have two events.
func peerEvents(before, after *topology.Topology, self string) []peerEvent {
	if slices.Equal(before.Nodes, after.Nodes) {
		return nil
	}
	var events []peerEvent
	for _, peer := range after.Nodes {
		old := before.Node(peer.ID)
		if peer.ID == self || (old != nil && old.StateIndex == peer.StateIndex) {
			continue
		}
		active := peer.State == topology.NodeActive
		switch {
		case old == nil:
			events = append(events, peerEvent{message: peerJoined, peer: peer})
		case old.State != topology.NodeActive:
			if !active && old.Process() == peer.Process() {
				continue // The same process is still down.
			}
			events = append(events, peerEvent{message: peerReturned, peer: peer})
		case active: // The peer went down and returned between the two topologies.
			down := peerEvent{message: peerDown, peer: peer}
			if old.Process() != peer.Process() {
				down.reason = topology.DownRestarted
			}
			events = append(events, down, peerEvent{message: peerReturned, peer: peer})
		}
		if !active {
			events = append(events, peerEvent{message: peerDown, peer: peer, reason: peer.Reason})
		}
	}
	return events
}

// logQuorum warns when the node waits for peers to form a quorum, and logs when the wait is over.
func (l *lifecycleLog) logQuorum(ctx context.Context) error {
	changed, unsubscribe := l.clusterChanged.Subscribe()
	defer unsubscribe()
	var (
		waitingSince time.Time // zero while the node does not wait
		warnedAbout  []string  // the peers in the last warning of this outage
	)
	for {
		var poll <-chan time.Time
		if wait := l.peers.quorumWait(); wait.needed > 0 {
			if waitingSince.IsZero() {
				waitingSince = time.Now()
			}
			if time.Since(waitingSince) < quorumWarningDelay {
				poll = time.After(lifecyclePollInterval)
			} else if !slices.Equal(wait.peers, warnedAbout) {
				warnedAbout = wait.peers
				l.logger.Warn("no quorum, waiting for peers: start them, or check the network",
					"peers", strings.Join(wait.peers, ","), "needed", wait.needed, "term", l.store.Term())
			}
		} else {
			waitingSince = time.Time{}
		}
		if leader, _ := l.store.Leader(); leader != "" && warnedAbout != nil {
			warnedAbout = nil
			l.logger.Info("quorum restored", "term", l.store.Term())
		}
		select {
		case <-changed:
		case <-poll:
		case <-ctx.Done():
			return nil
		}
	}
}

// logRefusedWrites warns when partitions refuse writes, and logs when they all accept writes again.
func (l *lifecycleLog) logRefusedWrites(ctx context.Context) error {
	var (
		t       *topology.Topology
		refusal topology.WriteRefusal
	)
	isRefusing := func() (bool, error) {
		t = l.ownership.Topology()
		refusal = t.WriteRefusal(t.Partitions...)
		return refusal.Count() > 0 && membership.IsRegistered(t, l.self), nil // Otherwise t may be outdated.
	}
	isAccepting := func() (bool, error) {
		t = l.ownership.Topology()
		refusal = t.WriteRefusal(t.Partitions...)
		return refusal.Count() == 0, nil
	}
	for l.ownership.WaitUntil(ctx, isRefusing) == nil {
		delay, cancel := context.WithTimeout(ctx, refusalWarningDelay)
		err := l.ownership.WaitUntil(delay, isAccepting)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			if err != nil {
				break
			}
			continue
		}
		l.logger.Warn("partitions refuse writes: start the nodes that are down, or see clusterkit status",
			"partitions", refusal.Count(), "offline", refusal.Offline, "too_few_in_sync", refusal.TooFewInSync,
			"version", t.Version)
		if l.ownership.WaitUntil(ctx, isAccepting) != nil {
			break
		}
		l.logger.Info("all partitions accept writes again", "version", t.Version)
	}
	return nil
}

// logImpairments logs each node whose impairment differs between two topologies.
func (l *lifecycleLog) logImpairments(before, after *topology.Topology) {
	for _, n := range after.Nodes {
		previous := topology.ImpairmentNone
		if old := before.Node(n.ID); old != nil {
			previous = old.Impairment
		}
		switch n.Impairment {
		case previous:
		case topology.ImpairmentNone:
			l.logger.Info("node is no longer impaired", "node", n.ID, "version", after.Version)
		default:
			l.logger.Warn("node is impaired", "node", n.ID, "reason", string(n.Impairment), "version", after.Version)
		}
	}
}

// logProblems logs the start and the end of the problems that this node has reported.
func (l *lifecycleLog) logProblems(before, after *topology.Topology) {
	old, current := before.Node(l.self.ID), after.Node(l.self.ID)
	if old == nil || current == nil {
		return
	}
	has := func(n *topology.Node, p topology.ServiceProblem) bool {
		return slices.ContainsFunc(n.Problems, func(other topology.ServiceProblem) bool {
			return other.Kind == p.Kind && other.Workload == p.Workload && other.Machine == p.Machine &&
				other.Peer == p.Peer
		})
	}
	for _, p := range current.Problems {
		if !has(old, p) {
			l.logger.Warn("service problem reported", "problem", p.String())
		}
	}
	for _, p := range old.Problems {
		if !has(current, p) {
			l.logger.Info("service problem ended", "problem", p.String())
		}
	}
}

// logRestore logs the beginning and the end of a restore of tables.
func (l *lifecycleLog) logRestore(before, after *topology.Topology) {
	old, current := before.Restore, after.Restore
	if old != nil && current != nil && old.ID == current.ID {
		return
	}
	switch {
	case after.PublishedRestore != before.PublishedRestore:
		l.logger.Info("restore published", "restore", after.PublishedRestore, "version", after.Version)
	case old != nil:
		l.logger.Info("restore discarded", "restore", old.ID, "version", after.Version)
	}
	if current != nil {
		l.logger.Info("restore started", "restore", current.ID, "tables", strings.Join(current.TableNames(), ","),
			"overwrite", current.Overwrite, "version", after.Version)
	}
}

// logDataLoss logs each disk that has lost acknowledged writes, and each partition that this node now serves from a
// replica that may be missing some.
func (l *lifecycleLog) logDataLoss(before, after *topology.Topology) {
	for _, n := range after.Nodes {
		if old := before.Node(n.ID); old != nil && n.Rollbacks > old.Rollbacks {
			l.logger.Warn("a replica returned without writes that it had acknowledged; "+
				"check that its disk honors fsync and was not restored from a backup",
				"node", n.ID, "partitions", n.Rollbacks-old.Rollbacks)
		}
	}
	for _, p := range topology.Losses(before, after) {
		if p.Primary == l.self.ID {
			l.logger.Error("data is lost: a partition is served from this node's copy, "+
				"which may lack acknowledged writes", "partition", p.ID, "epoch", p.Epoch)
		}
	}
}
