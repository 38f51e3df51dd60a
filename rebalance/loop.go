package rebalance

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
	"github.com/skshohagmiah/clusterkit/rebalance/placement"
	"github.com/skshohagmiah/clusterkit/ring/hashring"
)

// Store is the part of the replicated log that the loop uses.
type Store interface {
	// Leading reports whether this node is the Raft leader and has applied all entries from earlier terms.
	// If not, term is 0.
	Leading() (term uint64, ok bool)
	// Topology returns the newest applied topology.
	Topology() *topology.Topology
	// Commit returns after this node has applied the entry. Package raftstore documents the errors.
	Commit(ctx context.Context, e fsm.Entry) (fsm.Result, error)
}

const (
	// pollInterval is the longest time between two reconciliations, in case a wakeup is lost.
	pollInterval = 5 * time.Second
	// commitTimeout bounds one commit. An unknown outcome is harmless, because the next plan starts from the
	// topology.
	commitTimeout = 5 * time.Second
	// confirmTimeout bounds one attempt to confirm that all nodes have applied a version.
	confirmTimeout = 2 * time.Second
	// retryInterval is the delay after a failed commit or confirmation.
	retryInterval = 50 * time.Millisecond
)

// Loop runs [Plan] and commits its commands. It runs on every node but acts only on the Raft leader.
type Loop struct {
	config LoopConfig

	// Only the goroutine that calls Run uses these fields.
	start      time.Time         // origin of Input.Now
	memory     Memory            // reset in each term
	lastLogged map[any]time.Time // when each problem was last logged; reset in each term
	owners     ownerCache
	plans      planCache
	background sync.WaitGroup // goroutines started by confirmApplied

	replan     chan struct{} // capacity 1; requests another reconciliation
	skipDelays atomic.Bool   // sets Input.SkipDelays for the next reconciliation
	applied    atomic.Uint64 // a version that every active node has confirmed
	confirming atomic.Bool   // a confirmation is in flight
	advanced   atomic.Int64  // the sum of the arguments of Advance

	gate atomic.Pointer[func(*topology.Topology) bool] // the argument of GateMoves
}

// LoopConfig holds the dependencies of a Loop. All fields except Load and Settings are required.
type LoopConfig struct {
	Store Store
	// Members returns the gossip membership list.
	Members func() []topology.Member
	// Lease returns the leader's view of the lease for the node's current period of activity. Once it
	// reports a lease as expired, it must keep doing so.
	Lease func(n *topology.Node) Lease
	// WaitVersion returns nil once the node at a RaftAddr has applied the version.
	WaitVersion func(ctx context.Context, addr string, version uint64) error
	// Load returns the value of Input.Load. Call [Loop.Replan] when it changes.
	Load func() *load.Estimate
	// Self is this node's UUID.
	Self string
	// Settings come from this node's options. They apply where the topology records no value.
	Settings topology.Settings
	// Wake signals a possible change of topology, membership, leases or leadership. In a node, gossip
	// (gossip.Config.Changed), the leases and the publisher send it, through clusterChanged in internal/node/member.go.
	Wake   <-chan struct{}
	Logger *slog.Logger
}

// NewLoop returns a Loop. Call [Loop.Run] to start it.
func NewLoop(config LoopConfig) *Loop {
	return &Loop{config: config, replan: make(chan struct{}, 1)}
}

// Run observes, plans and commits until ctx is canceled. It waits for its goroutines to exit and then
// returns nil.
func (l *Loop) Run(ctx context.Context) error {
	defer l.background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var term uint64
	l.start = time.Now()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-l.config.Wake:
		case <-l.replan:
		case <-timer.C:
		}
		currentTerm, leading := l.config.Store.Leading()
		if currentTerm != term {
			// Observations, log history and confirmations are valid for one term only.
			term = currentTerm
			l.memory = nil
			l.lastLogged = make(map[any]time.Time)
			l.applied.Store(0)
		}
		if leading {
			timer.Reset(l.reconcile(ctx))
		} else {
			timer.Stop() // Wake fires when this node becomes the leader.
		}
	}
}

// reconcile plans and commits until there is nothing to do. It returns how long to sleep if no event
// arrives.
func (l *Loop) reconcile(ctx context.Context) time.Duration {
	skipDelays := false
	for ctx.Err() == nil {
		skipDelays = l.skipDelays.Swap(false) || skipDelays
		t := l.config.Store.Topology()
		members := l.config.Members()
		now := time.Since(l.start) + time.Duration(l.advanced.Load())
		l.memory = Observe(l.memory, t, now)
		if skipDelays {
			maps.DeleteFunc(l.memory, func(f fact, _ time.Duration) bool { return f.Kind == factCrashes })
		}
		in := Input{
			Topology:   t,
			Members:    members,
			Self:       l.config.Self,
			Now:        now,
			Memory:     l.memory,
			Leases:     l.activeLeases(t),
			SkipDelays: skipDelays,
			Applied:    l.applied.Load(),
			Settings:   t.Settings.Or(l.config.Settings),
			Ideal:      l.owners.get,
		}
		if l.config.Load != nil {
			in.Load = l.config.Load()
		}
		if isOpen := l.gate.Load(); isOpen != nil && *isOpen != nil {
			in.SkipDelays, in.gate = true, gateClosed
			if (*isOpen)(t) {
				in.gate = gateOpen
			}
		}
		if in.Settings != t.Settings {
			in.Adopt = in.Settings
		}
		out := l.plans.plan(in)
		l.logProblems(t, out)
		if out.AwaitingApply {
			l.confirmApplied(ctx, t)
		}
		if len(out.Commands) == 0 {
			if 0 < out.Wait && out.Wait < pollInterval {
				// The extra millisecond ensures that the deadline has passed when the loop wakes.
				return out.Wait + time.Millisecond
			}
			return pollInterval
		}
		if !l.commit(ctx, out.Commands) {
			if skipDelays {
				l.skipDelays.Store(true)
			}
			return retryInterval
		}
		if l.config.Store.Topology().Version == t.Version {
			// Every command was stale, so a concurrent change must be in flight.
			return retryInterval
		}
	}
	return pollInterval
}

// commit commits cmds as one entry and reports whether it succeeded.
func (l *Loop) commit(ctx context.Context, cmds []fsm.Command) bool {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	for _, c := range cmds {
		l.logCommand(c)
	}
	if _, err := l.config.Store.Commit(ctx, fsm.Entry{At: time.Now().UnixMilli(), Commands: cmds}); err != nil {
		// A leadership transfer is routine, and the next leader plans again.
		var notLeader *fsm.NotLeaderError
		if !errors.Is(err, context.Canceled) && !errors.As(err, &notLeader) {
			l.config.Logger.Warn("plan was not committed", "commands", len(cmds), "error", err)
		}
		return false
	}
	return true
}

// logCommand logs the commands that may need an operator's attention.
func (l *Loop) logCommand(c fsm.Command) {
	switch c := c.(type) {
	case fsm.FailNodes:
		for _, f := range c.Nodes {
			if f.Reason == topology.DownRestarted {
				continue // the node is already running again
			}
			l.config.Logger.Warn("node is down",
				"node", f.Node, "incarnation", f.Incarnation, "reason", string(f.Reason))
		}
	case fsm.SetExclusion:
		if c.Wait > 0 {
			l.config.Logger.Warn("node keeps crashing, and gets no new replicas", "node", c.Node, "for", c.Wait)
		}
	case fsm.Ack:
		l.config.Logger.Warn("copy timed out; choosing another node",
			"partition", topology.PartitionID(c.Partition), "node", c.Node, "reason", c.Detail)
	}
}

// logProblems logs each problem when it appears, and periodically until it is resolved.
func (l *Loop) logProblems(t *topology.Topology, out Output) {
	// The type of a key identifies the kind of problem.
	present := make(map[any]bool)
	warn := func(interval time.Duration, key any, text string, args ...any) {
		present[key] = true
		if time.Since(l.lastLogged[key]) >= interval {
			l.lastLogged[key] = time.Now()
			l.config.Logger.Warn(text, args...)
		}
	}
	if p := t.Pause; p != nil && p.Reason == topology.PauseMassFailure {
		warn(time.Minute, p.Session, "healing is paused after a mass failure, except for partitions with "+
			"one replica left; POST /rebalance/resume to heal now",
			"note", p.Note, "at_most", p.TTL)
	}
	for _, n := range out.GossipUnreachable {
		warn(time.Hour, n.Process(), "gossip reports a node as dead, but it renews its lease: is UDP blocked?",
			"node", n.ID, "gossip_addr", n.GossipAddr)
	}
	for _, c := range out.Conflicts {
		// Too few nodes are normal while a cluster forms, and the health report already shows them.
		if c.Kind != placement.TooFewNodes && c.Kind != placement.ReplicasUneven {
			// The key omits the counts, which change between plans.
			key := placement.Conflict{Kind: c.Kind, Node: c.Node, Zone: c.Zone}
			warn(time.Hour, key, "placement rule cannot be satisfied", "reason", c.String())
		}
	}
	for key := range l.lastLogged {
		if _, isConflict := key.(placement.Conflict); isConflict || present[key] {
			continue // Not every plan reports conflicts, so keep their log times.
		}
		delete(l.lastLogged, key)
	}
}

// activeLeases returns the lease of each active node.
func (l *Loop) activeLeases(t *topology.Topology) map[Incarnation]Lease {
	out := make(map[Incarnation]Lease, len(t.Nodes))
	for _, n := range t.ActiveNodes() {
		out[n.Process()] = l.config.Lease(n)
	}
	return out
}

// PlanNow triggers a reconciliation with Input.SkipDelays, and forgets all crash loops.
// It does not block and is safe for concurrent use.
func (l *Loop) PlanNow() {
	l.skipDelays.Store(true)
	wakeup.Signal(l.replan)
}

// Replan triggers a reconciliation. It does not block and is safe for concurrent use.
func (l *Loop) Replan() { wakeup.Signal(l.replan) }

// Advance adds d to the planner's clock, so that a test need not wait for timers of hours. It may be called
// concurrently, and does not block.
func (l *Loop) Advance(d time.Duration) {
	l.advanced.Add(int64(d))
	wakeup.Signal(l.replan)
}

// gateState is what the function given to GateMoves has decided for one plan.
type gateState uint8

const (
	noGate     gateState = iota
	gateClosed           // no move starts, and those in flight continue
	gateOpen             // moves start without the delays and the adaptive limits, which depend on timing
)

// GateMoves lets a test decide when moves start: whenever isOpen returns true, and as many as the settings allow. The
// loop calls isOpen before each plan. Nil removes the gate. GateMoves may be called concurrently, and does not block.
func (l *Loop) GateMoves(isOpen func(*topology.Topology) bool) {
	l.gate.Store(&isOpen)
	wakeup.Signal(l.replan)
}

// confirmApplied checks in the background that every active node has applied t, and then wakes the loop.
// At most one check runs at a time.
func (l *Loop) confirmApplied(ctx context.Context, t *topology.Topology) {
	if l.applied.Load() >= t.Version {
		return
	}
	alreadyRunning := l.confirming.Swap(true)
	if alreadyRunning {
		return
	}
	l.background.Go(func() {
		confirmCtx, cancel := context.WithTimeout(ctx, confirmTimeout)
		defer cancel()
		if l.allApplied(confirmCtx, t) {
			l.applied.Store(t.Version)
		} else {
			wakeup.Sleep(confirmCtx, retryInterval)
		}
		l.confirming.Store(false)
		wakeup.Signal(l.replan)
	})
}

// allApplied reports whether every active node has applied the topology.
func (l *Loop) allApplied(ctx context.Context, t *topology.Topology) bool {
	var wg sync.WaitGroup
	var behind atomic.Bool
	for _, n := range t.Nodes {
		if n.State != topology.NodeActive || n.UUID == l.config.Self {
			continue
		}
		wg.Go(func() {
			if err := l.config.WaitVersion(ctx, n.RaftAddr, t.Version); err != nil {
				behind.Store(true)
			}
		})
	}
	wg.Wait()
	return !behind.Load()
}

// ownerCache caches the ideal owners for the most recent partition count and node list.
type ownerCache struct {
	partitions int
	nodes      []string
	owners     []string
}

// get returns the result of hashring.IdealOwners, and recomputes it only if the arguments have changed.
func (c *ownerCache) get(partitions int, nodes []string) ([]string, error) {
	if c.partitions == partitions && slices.Equal(c.nodes, nodes) {
		return c.owners, nil
	}
	result, err := hashring.IdealOwners(partitions, nodes)
	if err == nil {
		c.partitions = partitions
		c.nodes = nodes
		c.owners = result
	}
	return result, err
}
