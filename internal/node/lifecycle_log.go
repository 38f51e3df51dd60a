package node

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	public "github.com/skshohagmiah/clusterkit/topology"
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

	examined *topology.Topology // the last topology that logChanges has seen; at first, the one from disk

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

// logChanges logs when this node joins, and the events of the topologies that it publishes.
func (l *lifecycleLog) logChanges(ctx context.Context) error {
	published, unsubscribe := l.ownership.Subscribe()
	defer unsubscribe()
	for hasJoined := false; ; {
		if t := l.ownership.Topology(); t.Version >= l.examined.Version && t.Bootstrapped() {
			l.logEvents(ctx, l.examined, t, hasJoined)
			if hasJoined {
				l.logProblems(l.examined, t)
			} else if hasJoined = membership.IsRegistered(t, l.self); hasJoined {
				l.logJoined(t)
			}
			l.examined = t
		}
		if !wakeup.Wait(ctx, published) {
			return nil
		}
	}
}

// logEvents logs the events between two topologies that concern membership or the safety of data. Until the node has
// joined, it catches up with the past, so it logs only the latter.
func (l *lifecycleLog) logEvents(ctx context.Context, before, after *topology.Topology, hasJoined bool) {
	if before == after { // Only the lease has changed.
		return
	}
	for _, event := range events.Between(before, after) {
		level, isLogged := slog.LevelInfo, true
		switch event.Kind {
		case public.EventNodeJoin, public.EventNodeRejoin, public.EventNodeLeave:
			isLogged = hasJoined && event.Node.ID != l.self.ID
		case public.EventSuspension:
			isLogged = hasJoined
			if event.Effect == public.EffectBad {
				level = slog.LevelWarn
			}
		case public.EventRollback:
			level = slog.LevelWarn
		case public.EventDataLoss:
			level, isLogged = slog.LevelError, event.To == l.self.ID
		case public.EventRestore:
		default:
			isLogged = false
		}
		if isLogged {
			l.logger.Log(ctx, level, event.String(), eventAttributes(event, after.Version)...)
		}
	}
}

// eventAttributes returns the attributes by which an operator filters the log. The version distinguishes a peer's
// second failure from its first, which the logger would otherwise drop as a repetition.
func eventAttributes(event public.Event, version uint64) []any {
	attributes := []any{"event", string(event.Kind), "version", version}
	if event.Node != nil {
		return append(attributes, "node", event.Node.ID)
	}
	if len(event.Partitions) == 1 {
		return append(attributes, "partition", event.Partitions[0])
	}
	return attributes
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
		l.logger.Warn("partitions refuse writes: see clusterkit status for the cause and the fix",
			"partitions", refusal.Count(), "offline", refusal.Offline, "too_few_in_sync", refusal.TooFewInSync,
			"version", t.Version)
		if l.ownership.WaitUntil(ctx, isAccepting) != nil {
			break
		}
		l.logger.Info("all partitions accept writes again", "version", t.Version)
	}
	return nil
}

// logProblems logs the start and the end of the problems that this node has reported.
// They quote the application's errors, so they are not events.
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
			l.logger.Warn("service problem reported", "problem", health.Describe(p).String())
		}
	}
	for _, p := range old.Problems {
		if !has(current, p) {
			l.logger.Info("service problem ended", "problem", health.Describe(p).String())
		}
	}
}
