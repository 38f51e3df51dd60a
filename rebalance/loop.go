package rebalance

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/rebalance/placement"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Store is what the loop needs of the replicated log.
type Store interface {
	// Leading reports whether this node leads and has applied everything that
	// was committed before its term began. The term is 0 otherwise.
	Leading() (term uint64, ok bool)
	// Topology returns the newest applied topology.
	Topology() *topology.Topology
	// Commit returns once the entry is applied here; see the errors of raftstore.
	Commit(ctx context.Context, e topology.Entry) (topology.Result, error)
}

const (
	// tick is the longest a leader sleeps: every event may be lost.
	tick = 5 * time.Second
	// commitTimeout bounds one commit; the outcome is looked at again anyway.
	commitTimeout = 5 * time.Second
	// settleWithin bounds the question whether all nodes have applied a version.
	settleWithin = 2 * time.Second
	// retryAfter is the pause after a commit that failed.
	retryAfter = 50 * time.Millisecond
)

// Loop runs on every node and acts while the node leads.
type Loop struct {
	c LoopConfig

	// Run's alone:
	start  time.Time         // of the clock by which plans are made
	memory Memory            // of this term
	said   map[any]time.Time // what was logged in this term, and when
	owners owners
	rest   rest
	asking sync.WaitGroup // see settle

	again    chan struct{} // cap 1: a background look has news
	hurry    atomic.Bool   // plan without waiting for joins
	applied  atomic.Uint64 // a version that every active node has confirmed
	settling atomic.Bool   // that is being asked
}

// LoopConfig holds what a Loop is made of. All fields but Settings are required.
type LoopConfig struct {
	Store Store
	// Members returns what gossip sees.
	Members func() []topology.Member
	// Lease returns what this node, as the leader, knows of the lease of a node's
	// recorded period of activity. What is said to have ended stays so.
	Lease func(n *topology.Node) Lease
	// WaitVersion returns nil once the node at a RaftAddr has applied the version.
	WaitVersion func(ctx context.Context, addr string, version uint64) error
	// Self is this node's UUID.
	Self string
	// Settings are what this node's options ask for: they fill in what the cluster's record lacks.
	Settings topology.Settings
	// Wake signals that anything may have changed: topology, members or leadership.
	Wake   <-chan struct{}
	Logger *slog.Logger
}

// NewLoop returns a loop; Run runs it.
func NewLoop(c LoopConfig) *Loop {
	return &Loop{c: c, again: make(chan struct{}, 1)}
}

// Run observes, plans and commits until ctx ends. It returns nil after
// everything it started has ended.
func (l *Loop) Run(ctx context.Context) error {
	defer l.asking.Wait()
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
		case <-l.c.Wake:
		case <-l.again:
		case <-timer.C:
		}
		current, leading := l.c.Store.Leading()
		if current != term {
			// What was observed, said and confirmed under an earlier term counts no more.
			term, l.memory, l.said = current, nil, make(map[any]time.Time)
			l.applied.Store(0)
		}
		if leading {
			timer.Reset(l.round(ctx))
		} else {
			timer.Stop() // whoever begins to lead is woken
		}
	}
}

// round plans and commits until there is nothing to do, and returns how long
// to sleep unless something happens.
func (l *Loop) round(ctx context.Context) time.Duration {
	hurry := false
	for ctx.Err() == nil {
		hurry = l.hurry.Swap(false) || hurry
		t, members, now := l.c.Store.Topology(), l.c.Members(), time.Since(l.start)
		l.memory = Observe(l.memory, t, now)
		in := Input{
			Topology: t, Members: members, Self: l.c.Self, Now: now, Memory: l.memory, Leases: l.leaseTable(t),
			AtOnce: hurry, Applied: l.applied.Load(), Settings: t.Settings.Or(l.c.Settings), Ideal: l.owners.ideal,
		}
		if in.Settings != t.Settings {
			in.Adopt = in.Settings
		}
		out := l.rest.plan(in)
		l.logProblems(t, out)
		if out.Unsettled {
			l.settle(ctx, t)
		}
		if len(out.Commands) == 0 {
			if out.Wait > 0 {
				return min(tick, out.Wait+time.Millisecond)
			}
			return tick
		}
		if !l.commit(ctx, out.Commands) {
			if hurry {
				l.hurry.Store(true)
			}
			return retryAfter
		}
		if l.c.Store.Topology().Version == t.Version {
			// Every command was stale: something else is on its way.
			return retryAfter
		}
	}
	return tick
}

func (l *Loop) commit(ctx context.Context, cmds []topology.Command) bool {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	for _, c := range cmds {
		l.logCommand(c)
	}
	if _, err := l.c.Store.Commit(ctx, topology.Entry{At: time.Now().UnixMilli(), Commands: cmds}); err != nil {
		if !errors.Is(err, context.Canceled) {
			l.c.Logger.Warn("plan was not committed", "commands", len(cmds), "error", err)
		}
		return false
	}
	return true
}

// logCommand logs the commands that somebody may have to act on.
func (l *Loop) logCommand(c topology.Command) {
	switch c := c.(type) {
	case topology.FailNodes:
		for _, f := range c.Nodes {
			l.c.Logger.Warn("node is down", "node", f.Node, "incarnation", f.Incarnation, "reason", string(f.Reason))
		}
	case topology.Ack:
		l.c.Logger.Warn("a copy is given up and goes elsewhere",
			"partition", topology.Name(c.Partition), "node", c.Node, "reason", c.Detail)
	}
}

// logProblems logs what is wrong: when it begins, and once in a while until it is over.
func (l *Loop) logProblems(t *topology.Topology, out Output) {
	holds := make(map[any]bool)
	warn := func(every time.Duration, about any, text string, args ...any) {
		if holds[about] = true; time.Since(l.said[about]) >= every {
			l.said[about] = time.Now()
			l.c.Logger.Warn(text, args...)
		}
	}
	if p := t.Pause; p != nil && p.Reason == topology.PauseMassFailure {
		warn(time.Minute, p.Session, "healing is paused: many nodes were lost at once and may be back soon; "+
			"only partitions with one copy left are copied; POST /rebalance/resume heals at once",
			"note", p.Note, "at_most", p.TTL)
	}
	for _, n := range out.Unheard {
		warn(time.Hour, n.Run(), "gossip reports a node dead that still renews its lease: is UDP blocked?",
			"node", n.ID, "gossip_addr", n.GossipAddr)
	}
	for _, u := range t.Unreached() {
		warn(time.Hour, u.Node, "others cannot deliver to a node, and it hands its partitions over if that lasts: "+
			"open its ports to all nodes", "node", u.Node, "by", u.By)
	}
	for _, c := range out.Conflicts {
		// Too few nodes are not worth a line: a cluster that forms has them, and health says so.
		if c.Kind != placement.TooFewNodes && c.Kind != placement.ReplicasUneven {
			about := placement.Conflict{Kind: c.Kind, Node: c.Node, Zone: c.Zone} // its numbers change
			warn(time.Hour, about, "a rule of placement cannot be kept", "reason", c.String())
		}
	}
	for about := range l.said {
		if _, rule := about.(placement.Conflict); rule || holds[about] {
			continue // rules come and go with every plan
		}
		delete(l.said, about)
		if node, ok := about.(string); ok {
			l.c.Logger.Info("others deliver to a node again", "node", node)
		}
	}
}

func (l *Loop) leaseTable(t *topology.Topology) map[Incarnation]Lease {
	out := make(map[Incarnation]Lease, len(t.Nodes))
	for _, n := range t.Nodes {
		if n.State == topology.NodeActive {
			out[n.Run()] = l.c.Lease(n)
		}
	}
	return out
}

// Now makes the next plan wait for no further node to join.
func (l *Loop) Now() {
	l.hurry.Store(true)
	wakeup.Signal(l.again)
}

// settle asks every active node, in the background, whether it has applied
// what is applied here.
func (l *Loop) settle(ctx context.Context, t *topology.Topology) {
	if l.applied.Load() >= t.Version || l.settling.Swap(true) {
		return
	}
	l.asking.Go(func() {
		asked, cancel := context.WithTimeout(ctx, settleWithin)
		defer cancel()
		if l.allApplied(asked, t) {
			l.applied.Store(t.Version)
		} else {
			wakeup.Sleep(asked, retryAfter)
		}
		l.settling.Store(false)
		wakeup.Signal(l.again)
	})
}

// allApplied reports whether every active node has applied the topology.
func (l *Loop) allApplied(ctx context.Context, t *topology.Topology) bool {
	var wg sync.WaitGroup
	var behind atomic.Bool
	for _, n := range t.Nodes {
		if n.State != topology.NodeActive || n.UUID == l.c.Self {
			continue
		}
		wg.Go(func() {
			if err := l.c.WaitVersion(ctx, n.RaftAddr, t.Version); err != nil {
				behind.Store(true)
			}
		})
	}
	wg.Wait()
	return !behind.Load()
}

// owners remembers the ideal owners for the last set of nodes.
type owners struct {
	partitions int
	nodes      []string
	found      []string
}

func (o *owners) ideal(partitions int, nodes []string) ([]string, error) {
	if o.partitions == partitions && slices.Equal(o.nodes, nodes) {
		return o.found, nil
	}
	found, err := ring.Ideal(partitions, nodes)
	if err == nil {
		o.partitions, o.nodes, o.found = partitions, nodes, found
	}
	return found, err
}
