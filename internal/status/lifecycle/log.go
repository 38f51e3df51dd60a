package lifecycle

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/status/events"
	"github.com/skshohagmiah/clusterkit/internal/status/health"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/mesh"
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

// Log logs the changes of a member and its peers. It only observes, and is safe for concurrent use.
type Log struct {
	Logger         *slog.Logger
	Self           *topology.Node
	Ownership      *ownership.Manager
	Store          *raftstore.Store
	Peers          *mesh.Directory
	ClusterChanged *wakeup.Set

	Examined *topology.Topology // the last topology that LogChanges has seen; at first, the one from disk

	joinedLogged sync.Once
	readyLogged  sync.Once
}

// logJoined logs that the node is a member of t. Only the first call logs.
func (l *Log) logJoined(t *topology.Topology) {
	l.joinedLogged.Do(func() {
		l.Logger.Info("node joined the cluster", "node", l.Self.ID, "cluster", t.Config.ClusterName,
			"nodes", len(t.Nodes))
	})
}

// logReady logs that the node is ready. Only the first call logs.
func (l *Log) logReady() {
	l.readyLogged.Do(func() {
		l.logJoined(l.Ownership.Topology()) // Make sure that the join is logged first.
		l.Logger.Info("node is ready", "node", l.Self.ID)
	})
}

// LogChanges logs when this node joins, and the events of the topologies that it publishes.
func (l *Log) LogChanges(ctx context.Context) error {
	published, unsubscribe := l.Ownership.Subscribe()
	defer unsubscribe()
	for hasJoined := false; ; {
		if t := l.Ownership.Topology(); t.Version >= l.Examined.Version && t.Bootstrapped() {
			l.logEvents(ctx, l.Examined, t, hasJoined)
			if hasJoined {
				l.logProblems(l.Examined, t)
			} else if hasJoined = membership.IsRegistered(t, l.Self); hasJoined {
				l.logJoined(t)
			}
			l.Examined = t
		}
		if !wakeup.Wait(ctx, published) {
			return nil
		}
	}
}

// logEvents logs the events between two topologies that concern membership or the safety of data. Until the node has
// joined, it catches up with the past, so it logs only the latter.
func (l *Log) logEvents(ctx context.Context, before, after *topology.Topology, hasJoined bool) {
	if before == after { // Only the lease has changed.
		return
	}
	for _, event := range events.Between(before, after) {
		level, isLogged := slog.LevelInfo, true
		switch event.Kind {
		case public.EventNodeJoin, public.EventNodeRejoin, public.EventNodeLeave:
			isLogged = hasJoined && event.Node.ID != l.Self.ID
		case public.EventSuspension:
			isLogged = hasJoined
			if event.Effect == public.EffectBad {
				level = slog.LevelWarn
			}
		case public.EventRollback:
			level = slog.LevelWarn
		case public.EventDataLoss:
			level, isLogged = slog.LevelError, event.To == l.Self.ID
		case public.EventRestore:
		default:
			isLogged = false
		}
		if isLogged {
			l.Logger.Log(ctx, level, event.String(), eventAttributes(event, after.Version)...)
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

// LogQuorum warns when the node waits for peers to form a quorum, and logs when the wait is over.
func (l *Log) LogQuorum(ctx context.Context) error {
	changed, unsubscribe := l.ClusterChanged.Subscribe()
	defer unsubscribe()
	var (
		waitingSince time.Time // zero while the node does not wait
		warnedAbout  []string  // the peers in the last warning of this outage
	)
	for {
		var poll <-chan time.Time
		if wait := l.Peers.QuorumWait(); wait.Needed > 0 {
			if waitingSince.IsZero() {
				waitingSince = time.Now()
			}
			if time.Since(waitingSince) < quorumWarningDelay {
				poll = time.After(lifecyclePollInterval)
			} else if !slices.Equal(wait.Peers, warnedAbout) {
				warnedAbout = wait.Peers
				l.Logger.Warn("no quorum, waiting for peers: start them, or check the network",
					"peers", strings.Join(wait.Peers, ","), "needed", wait.Needed, "term", l.Store.Term())
			}
		} else {
			waitingSince = time.Time{}
		}
		if leader, _ := l.Store.Leader(); leader != "" && warnedAbout != nil {
			warnedAbout = nil
			l.Logger.Info("quorum restored", "term", l.Store.Term())
		}
		select {
		case <-changed:
		case <-poll:
		case <-ctx.Done():
			return nil
		}
	}
}

// LogRefusedWrites warns when partitions refuse writes, and logs when they all accept writes again.
func (l *Log) LogRefusedWrites(ctx context.Context) error {
	var (
		t       *topology.Topology
		refusal topology.WriteRefusal
	)
	isRefusing := func() (bool, error) {
		t = l.Ownership.Topology()
		refusal = t.WriteRefusal(t.Partitions...)
		return refusal.Count() > 0 && membership.IsRegistered(t, l.Self), nil // Otherwise t may be outdated.
	}
	isAccepting := func() (bool, error) {
		t = l.Ownership.Topology()
		refusal = t.WriteRefusal(t.Partitions...)
		return refusal.Count() == 0, nil
	}
	for l.Ownership.WaitUntil(ctx, isRefusing) == nil {
		delay, cancel := context.WithTimeout(ctx, refusalWarningDelay)
		err := l.Ownership.WaitUntil(delay, isAccepting)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			if err != nil {
				break
			}
			continue
		}
		l.Logger.Warn("partitions refuse writes: see clusterkit status for the cause and the fix",
			"partitions", refusal.Count(), "offline", refusal.Offline, "too_few_in_sync", refusal.TooFewInSync,
			"version", t.Version)
		if l.Ownership.WaitUntil(ctx, isAccepting) != nil {
			break
		}
		l.Logger.Info("all partitions accept writes again", "version", t.Version)
	}
	return nil
}

// logProblems logs the start and the end of the problems that this node has reported.
// They quote the application's errors, so they are not events.
func (l *Log) logProblems(before, after *topology.Topology) {
	old, current := before.Node(l.Self.ID), after.Node(l.Self.ID)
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
			l.Logger.Warn("service problem reported", "problem", health.Describe(p).String())
		}
	}
	for _, p := range old.Problems {
		if !has(current, p) {
			l.Logger.Info("service problem ended", "problem", health.Describe(p).String())
		}
	}
}
