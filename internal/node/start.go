package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/join"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
	"github.com/skshohagmiah/clusterkit/internal/status/lifecycle"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
	"github.com/skshohagmiah/clusterkit/internal/util/switches"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/raftstore"
)

const (
	// startTimeout is how long Start waits for the node to become a member. A node that cannot reach
	// its cluster keeps trying after Start returns.
	startTimeout = 5 * time.Second
	// joinBackoffMin and joinBackoffMax bound the delay between join attempts.
	joinBackoffMin = 100 * time.Millisecond
	joinBackoffMax = 5 * time.Second
	// discoveryBackoffMax replaces joinBackoffMax for a node that discovers its InitialMembers.
	// The nodes need several rounds to agree, and the new cluster depends on one node until the others join.
	discoveryBackoffMax = 500 * time.Millisecond
)

// Start opens the node's ports and joins or bootstraps its cluster. If Start fails, it has released
// everything that it opened. It returns ErrStarted or ErrStopped unless the node is new.
func (n *Node) Start() error {
	previous := n.lifecycle.Apply(lifecycle.EventStart)
	if previous.WasStopCalled() {
		return ErrStopped
	}
	if previous != lifecycle.StateNew {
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

// start performs the steps of Start. It serves HTTP before it joins, so that probes and peers can see a node that
// waits.
func (n *Node) start() error {
	if err := switches.Check(); err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	if err := n.config.CheckTokensEncrypted(); err != nil {
		return err
	}
	if err := n.registerMetrics(); err != nil {
		return err
	}
	n.warnIfInsecure()
	if err := n.ports.LoadCerts(); err != nil {
		return err
	}
	if err := n.openDataDir(); err != nil {
		return err
	}
	if err := n.openOwnStore(); err != nil {
		return err
	}
	if store := n.ports.Certs(); store != nil {
		n.startTask("certificates", store.Run)
	}
	j := join.New(n.config, n.ports, n.identity, n.logger)
	n.joiner.Store(j)
	if err := n.serveHTTP(); err != nil {
		return err
	}
	n.logStarted()
	n.ports.LogBindAddresses()
	n.startTask("own names", n.Readiness.WatchOwnNames)

	if permanent, err := n.joinCluster(n.ctx, j); err != nil {
		if permanent {
			return err
		}
		n.Readiness.RecordJoinFailure(err, 0)
		n.startTask("join", func(ctx context.Context) error { return n.retryJoin(ctx, j) })
	}
	if !n.Stores.awaitOpen(n.ctx) {
		return context.Cause(n.ctx)
	}
	return n.awaitMembership()
}

// openDataDir locks DataDir, opens the stores, and begins a new incarnation.
func (n *Node) openDataDir() error {
	n.dataDirMu.Lock()
	defer n.dataDirMu.Unlock()
	if err := n.loadIdentity(); err != nil {
		return err
	}
	n.Ownership.SetStoreGeneration(n.identity.StoreGeneration())
	n.Stores.chooseStorage(n.Splitter.DataHooks())
	// A store may free its reserve of disk space when it opens. Some file systems need that to overwrite a file.
	if err := n.Stores.open(n.startTask); err != nil {
		return err
	}
	if err := n.identity.BeginRun(); err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	n.startTask("data directory", n.identity.WatchFiles)
	return n.ports.LoadOperatorToken()
}

// loadIdentity locks DataDir and loads the node's identity from it.
func (n *Node) loadIdentity() error {
	identity, err := raftstore.ReadIdentity(n.config.DataDir, n.config.NodeID)
	if err != nil {
		return fmt.Errorf("clusterkit: %w", err)
	}
	reason, isRefused := strings.CutPrefix(identity.LeaveReason(), raftstore.RefusalPrefix)
	if isRefused {
		return errors.Join(fmt.Errorf("%w: %s", join.ErrRefused, reason), identity.Close())
	}
	if reason != "" {
		return errors.Join(fmt.Errorf("%w, and cannot rejoin: %s", ErrLeft, reason), identity.Close())
	}
	if err := n.checkClusterName(identity.ClusterName()); err != nil {
		return errors.Join(err, identity.Close())
	}
	if err := n.config.CheckFirstStart(); err != nil && identity.ClusterID() == "" {
		return errors.Join(err, identity.Close())
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.identity = identity
	return nil
}

// checkClusterName refuses a DataDir that has stored another name than the options set. Suppose that the volumes of
// production are copied for staging. The copies hold production's addresses and identities, so they must never dial.
func (n *Node) checkClusterName(stored string) error {
	requested := n.config.Requested.ClusterName
	if stored == "" || requested == "" || requested == stored {
		return nil
	}
	return fmt.Errorf("%w: DataDir %s belongs to the cluster %q, but Config.ClusterName is %q: to copy a cluster, "+
		"restore its backup into a new one with empty DataDirs; to move it, keep the name %[3]q or set none, and "+
		"start only once the original is gone", join.ErrRefused, n.config.DataDir, stored, requested)
}

// joinCluster makes one attempt to find the cluster and start the member.
// It reports whether an error is permanent, which means that waiting cannot fix it.
func (n *Node) joinCluster(ctx context.Context, j *join.Joiner) (permanent bool, err error) {
	target, err := j.FindCluster(ctx)
	if err != nil {
		return join.IsPermanent(err), err
	}
	if store := n.problems.Store.Load(); store != nil {
		if err := (*store).Admit(ctx, target.ClusterID, target.Partitions, target.AskMembers); err != nil {
			return !errors.Is(err, ErrNotReady), err
		}
	}
	err = n.startMember(j, target)
	return err != nil && !listen.IsAwaitingAddress(err), err
}

// retryJoin looks for the cluster with exponential backoff, until it succeeds or fails permanently.
// An unreachable peer never counts toward a bootstrap.
func (n *Node) retryJoin(ctx context.Context, j *join.Joiner) error {
	started := time.Now()
	maxDelay := joinBackoffMax
	if n.config.DiscoversMembers() {
		maxDelay = discoveryBackoffMax
	}
	for failures := 1; wakeup.Sleep(ctx, wakeup.Backoff(failures, joinBackoffMin, maxDelay)); failures++ {
		permanent, err := n.joinCluster(ctx, j)
		if err == nil || permanent {
			return err
		}
		n.Readiness.RecordJoinFailure(err, time.Since(started))
	}
	return nil
}

// backOff sleeps for a delay that grows with the number of consecutive failures.
// It returns false if ctx is canceled first.
func backOff(ctx context.Context, failures int) bool {
	return wakeup.Sleep(ctx, wakeup.Backoff(failures, joinBackoffMin, joinBackoffMax))
}

// awaitMembership waits until the node is registered and holds a lease. It returns nil after
// startTimeout, because an unreachable cluster must not keep a service from starting.
func (n *Node) awaitMembership() error {
	ctx, cancel := context.WithTimeout(n.ctx, startTimeout)
	defer cancel()
	err := n.Ownership.WaitUntil(ctx, func() (bool, error) {
		m := n.member.Load()
		if m == nil || n.lifecycle.State() == lifecycle.StateJoining {
			return false, nil
		}
		t := n.Topology()
		return membership.IsRegistered(t, &m.record) && allPartitionsPlaced(t) && n.Ownership.HasRequiredLease(), nil
	})
	if err == nil {
		return nil
	}
	if n.ctx.Err() == nil {
		// If the cause is a missing quorum, LogQuorum reports it.
		if m := n.member.Load(); m == nil || m.peers.QuorumWait().Needed == 0 {
			n.logger.Warn("node has not joined yet, still retrying", "waited", startTimeout.String(),
				"checks", lifecycle.DescribeFailures(n.Readiness.Checks()))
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

// registerMetrics adds the node's metrics to Options.Registerer until the node terminates.
func (n *Node) registerMetrics() error {
	if n.config.Registerer == nil {
		return nil
	}
	var unregister func()
	err := guard.Isolate(func() (err error) {
		unregister, err = n.mount.API.RegisterMetrics(n.config.Registerer)
		return err
	})
	if err != nil {
		return fmt.Errorf("clusterkit: Options.Registerer: %w", guard.WithStack(err))
	}
	n.startTask("metrics", func(ctx context.Context) error {
		<-ctx.Done()
		if err := guard.Run(unregister); err != nil {
			n.logger.Error("Options.Registerer panicked", "error", guard.WithStack(err))
		}
		return nil
	})
	return nil
}

// logStarted logs the node's addresses. The HTTP listener must be open, so that its port is known.
func (n *Node) logStarted() {
	scheme := "http://"
	if n.config.APISecurity() != config.HTTPPlain {
		scheme = "https://"
	}
	n.logger.Info("node started", "node", n.config.NodeID, "http", n.httpAddr, "raft", n.config.RaftAddr,
		"gossip", n.config.GossipAddr, "data_dir", n.config.DataDir, "dashboard", scheme+n.httpAddr+"/ui")
}
