package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/history"
	"github.com/skshohagmiah/clusterkit/internal/control/membership"
	"github.com/skshohagmiah/clusterkit/internal/control/ownership"
	"github.com/skshohagmiah/clusterkit/internal/node/join"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/internal/transport/rawconn"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/transport/tunnel"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/logfilter"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/topology"
)

// startTimeout is how long Start waits for the node to become a member. A node that cannot reach
// its cluster keeps trying after Start returns.
const startTimeout = 5 * time.Second

type (
	// Owned describes this node's ownership of a partition during one write.
	Owned = ownership.Owned
	// Token is the fencing token of a partition's primary.
	Token = ownership.Token
)

// Node is one process in one cluster. Its methods are safe for concurrent use, including from hooks.
// Package clusterkit documents their guarantees.
type Node struct {
	// Manager provides lookups, reads, writes and fencing tokens. It is embedded by value so that a
	// lookup follows no extra pointer.
	ownership.Manager

	config    *config.Config
	logger    *slog.Logger
	logFilter *logfilter.Filter
	ports     *listen.Ports

	handler       *ckhttp.Handler
	httpAddr      string           // the advertised address, once the HTTP listener is open
	peerStreams   streams.Mux      // application streams from other nodes
	clientStreams streams.Mux      // application streams from programs outside the cluster
	tunnels       *tunnel.Listener // the connections that other nodes forward to the HTTP API

	history   history.History
	hooks     *hooks.Dispatcher
	events    *hooks.Lifecycle
	positions positionSource
	splitter  splitter

	lifecycle lifecycle
	stop      stopSignals
	readiness readiness
	member    atomic.Pointer[member] // nil until the node has found its cluster

	mu           sync.Mutex
	identity     *raftstore.Identity // set once by Start, under mu
	stores       []Store             // guarded by mu
	storeNames   []string            // the value of Node.Stores, set during Start
	storesOnDisk []string            // the names of the stores that have data in DataDir

	tables        tablehost.Service  // guarded by mu; nil if the program declares no tables
	tableReplicas tablehost.Replicas // set during Start, if there are tables

	ctx    context.Context // canceled when the node terminates
	cancel context.CancelCauseFunc
	tasks  sync.WaitGroup
	done   chan struct{} // closed when all tasks have returned
}

// New returns a node that has not started. It uses neither the network nor the disk.
func New(c *config.Config) *Node {
	n := &Node{
		config:   c,
		httpAddr: c.HTTPAddr,
		tunnels:  tunnel.NewListener(),
		done:     make(chan struct{}),
	}
	n.logger, n.logFilter = logfilter.New(guard.Logger(c.Logger))
	n.ports = listen.New(c, n.logger)
	n.ctx, n.cancel = context.WithCancelCause(context.Background())
	n.stop.init(n.ctx)
	n.Manager.Init(n.ctx, ownership.Config{
		NodeID: c.NodeID,
		Commit: n.Operate,
		// These goroutines are not tasks, because Stop must not wait for an application callback.
		Go:     func(f func()) { go f() },
		Logger: n.logger,
	})
	n.hooks = hooks.New(hooks.Config{NodeID: c.NodeID, Source: n, Logger: n.logger})
	n.handler = ckhttp.New(ckhttp.Config{
		Node: apiNode{n}, Access: n.ports.HTTPAccess(), Names: c.HostNames(), Profiles: c.Profiling,
		ForwardServices: c.ForwardServices,
		Insecure:        c.SecurityRisks() != nil, Logger: n.logger, Started: time.Now(),
	})
	n.events = hooks.NewLifecycle(n, n.logger)
	return n
}

// Start opens the node's ports and joins or bootstraps its cluster. If Start fails, it has released
// everything that it opened. It returns ErrStarted or ErrStopped unless the node is new.
func (n *Node) Start() error {
	previous := n.lifecycle.apply(eventStart)
	if previous.wasStopCalled() {
		return ErrStopped
	}
	if previous != stateNew {
		return ErrStarted
	}
	n.tasks.Add(1) // Startup counts as a task, so that cleanUp cannot finish while startup adds tasks.
	go n.cleanUp()
	n.startTask("stop", n.stopOnRequest)
	err := n.start()
	if err != nil {
		n.terminate(err)
	}
	n.tasks.Done()
	if err != nil {
		<-n.done
	}
	return err
}

// start performs the steps of Start.
func (n *Node) start() error {
	if err := rawconn.CheckSwitches(); err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	if err := n.registerMetrics(); err != nil {
		return err
	}
	n.warnIfInsecure()
	if err := n.ports.LoadCerts(); err != nil {
		return err
	}
	if err := n.loadIdentity(); err != nil {
		return err
	}
	// A store may free its reserve of disk space when it opens. Some file systems need that to overwrite a file.
	if err := n.openStores(); err != nil {
		return err
	}
	if err := n.identity.BeginRun(); err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	if err := n.ports.LoadOperatorToken(); err != nil {
		return err
	}
	if store := n.ports.Certs(); store != nil {
		n.startTask("certificates", store.Run)
	}
	if err := n.serveHTTP(); err != nil {
		return err
	}
	n.logStarted()
	n.ports.LogBindAddresses()
	if len(n.config.BootstrapMembers) > 0 {
		n.startTask("isolation", n.watchIsolation)
	}

	j := join.New(n.config, n.ports, n.identity, n.logger)
	if permanent, err := n.joinCluster(n.ctx, j); err != nil {
		if permanent {
			return err
		}
		n.recordJoinFailure(err, 0)
		n.startTask("join", func(ctx context.Context) error { return n.retryJoin(ctx, j) })
	}
	return n.awaitMembership()
}

// loadIdentity locks DataDir and loads the node's identity from it.
func (n *Node) loadIdentity() error {
	identity, err := raftstore.ReadIdentity(n.config.DataDir, n.config.NodeID)
	if err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	if reason := identity.LeaveReason(); reason != "" {
		return errors.Join(fmt.Errorf("%w, and cannot rejoin: %s", ErrLeft, reason), identity.Close())
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.identity = identity
	return nil
}

// joinCluster makes one attempt to find the cluster and start the member.
// It reports whether an error is permanent, which means that waiting cannot fix it.
func (n *Node) joinCluster(ctx context.Context, j *join.Joiner) (permanent bool, err error) {
	target, err := j.FindCluster(ctx)
	if err != nil {
		return join.IsPermanent(err), err
	}
	err = n.startMember(j, target)
	return err != nil && !listen.IsAwaitingAddress(err), err
}

// retryJoin looks for the cluster with exponential backoff, until it succeeds or fails permanently.
// An unreachable cluster never makes the node bootstrap a cluster of its own.
func (n *Node) retryJoin(ctx context.Context, j *join.Joiner) error {
	started := time.Now()
	for failures := 1; backOff(ctx, failures); failures++ {
		permanent, err := n.joinCluster(ctx, j)
		if err == nil || permanent {
			return err
		}
		n.recordJoinFailure(err, time.Since(started))
	}
	return nil
}

// recordJoinFailure logs a failed join and saves the error for Ready. Early failures are logged at
// debug level, because nodes that start together must wait for the bootstrap node.
func (n *Node) recordJoinFailure(err error, waited time.Duration) {
	if n.ctx.Err() != nil {
		return // The attempt failed because the node was stopped.
	}
	message := err.Error()
	n.readiness.joinError.Store(&message)
	level := slog.LevelWarn
	if waited < membership.JoinWarningDelay {
		level = slog.LevelDebug
	}
	n.logger.Log(n.ctx, level, "cannot join the cluster yet, retrying", "error", err)
}

// awaitMembership waits until the node is registered and holds a lease. It returns nil after
// startTimeout, because an unreachable cluster must not keep a service from starting.
func (n *Node) awaitMembership() error {
	ctx, cancel := context.WithTimeout(n.ctx, startTimeout)
	defer cancel()
	err := n.WaitUntil(ctx, func() (bool, error) {
		m := n.member.Load()
		if m == nil || n.lifecycle.state() == stateJoining {
			return false, nil
		}
		t := n.Topology()
		return m.isRegistered(t) && allPartitionsPlaced(t) && n.HasRequiredLease(), nil
	})
	if err == nil {
		return nil
	}
	if n.ctx.Err() == nil {
		// If the cause is a missing quorum, logQuorum reports it.
		if m := n.member.Load(); m == nil || m.quorumWait().needed == 0 {
			n.logger.Warn("node has not joined yet, still retrying", "waited", startTimeout.String(),
				"checks", describeFailures(n.readinessChecks()))
		}
		return nil
	}
	cause := context.Cause(n.ctx)
	m := n.member.Load()
	if errors.Is(cause, ErrStopped) && m != nil && membership.WasRegistered(n.Topology(), &m.record) {
		return nil // The node did join, and one of its hooks has already called Stop.
	}
	return cause
}

// allPartitionsPlaced reports whether every partition has had a primary.
// In a new cluster, that takes one more commit after the first registration.
func allPartitionsPlaced(t *topology.Topology) bool {
	return t.Bootstrapped() &&
		!slices.ContainsFunc(t.Partitions, func(p *topology.Partition) bool { return p.Epoch == 0 })
}

// startTask runs f in a goroutine. Once its context is canceled, f must release its resources and
// return promptly. If f returns an error before that, the node terminates.
func (n *Node) startTask(name string, f func(context.Context) error) {
	n.tasks.Go(func() {
		err := f(n.ctx)
		if err == nil || n.ctx.Err() != nil {
			return
		}
		if errors.Is(err, ErrLeft) {
			n.logger.Info("node left the cluster as requested")
		} else {
			n.logger.Error("fatal error, the node shuts down", "task", name, "error", err)
		}
		n.terminate(err)
	})
}

// terminate cancels all tasks. It releases the lease first: when the cluster port closes, the peers
// treat this process as dead and promote new primaries, although the application may still be running.
func (n *Node) terminate(cause error) {
	if m := n.member.Load(); m != nil {
		m.leases.Release()
	}
	firstCause := n.lifecycle.terminate(cause)
	n.cancel(firstCause)
}

// cleanUp waits until the node has terminated and all tasks have returned.
// It then releases the remaining resources and closes done.
func (n *Node) cleanUp() {
	<-n.ctx.Done()
	n.tasks.Wait()
	if n.identity != nil {
		if err := n.identity.Close(); err != nil {
			n.logger.Warn("cannot release DataDir", "error", err)
		}
	}
	n.ports.Names.Close()
	if n.Err() == nil {
		n.logger.Info("node stopped", "node", n.config.NodeID)
	}
	n.logFilter.Close()
	close(n.done)
}

// Done returns a channel that is closed when the node has terminated and released its resources.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err returns why the node terminated itself, such as ErrLeft after it has left the cluster.
// It returns nil if the node is running, or if Stop terminated it.
func (n *Node) Err() error { return n.lifecycle.err() }

const (
	// joinBackoffMin and joinBackoffMax bound the delay between join attempts.
	joinBackoffMin = 100 * time.Millisecond
	joinBackoffMax = 5 * time.Second
)

// backOff sleeps for a delay that grows with the number of consecutive failures.
// It returns false if ctx is canceled first.
func backOff(ctx context.Context, failures int) bool {
	return wakeup.Sleep(ctx, wakeup.Backoff(failures, joinBackoffMin, joinBackoffMax))
}
