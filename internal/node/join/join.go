// Package join finds the cluster that a node belongs to, or decides that the node may bootstrap one.
// [RecordMaintainer] then keeps the node registered there, until [Leaver] takes it out.
//
// Suppose that node-2 starts for the first time, with the JoinAddr of node-1. It asks node-1 for the cluster ID and for
// the addresses of some members. It needs the ID before it opens its cluster port, because streams and gossip use the
// ID to reject other clusters. At each later start, it finds the ID in its DataDir, so it also starts while node-1 is
// down.
//
// In general, [Joiner.FindCluster] takes the first rule that applies:
//
//  1. If DataDir has a cluster ID, the node rejoins that cluster. It needs no response from a peer.
//  2. With Bootstrap, the node creates a cluster.
//  3. With InitialMembers, it joins the cluster of any of them, or of any node behind JoinAddr. If it finds none, and
//     enough of the listed nodes report that they have none, the first one creates it.
//  4. With BootstrapExpect and JoinAddr, it joins the cluster of any node behind JoinAddr. If there is none, those
//     nodes choose their InitialMembers (see membership.Formation), and the first one follows rule 3.
//  5. Otherwise it requests the cluster ID and gossip seeds from JoinAddr.
//
// An unreachable peer never counts as a peer without a cluster. FindCluster stores nothing, so a crash only repeats it.
//
// # Preventing a second cluster
//
// Suppose that node-1 is reinstalled, and starts with Bootstrap and an empty DataDir. It looks like the first node of a
// new cluster. If it bootstrapped again, two clusters would own every partition (split brain). It knows no peer to ask,
// so the existing cluster must contact it. The voters call its address every 500 ms, and it listens for 700 ms before
// it bootstraps:
//
//  1. Each voter periodically sends a recall to the address of every missing member ([Recaller]). A recall is a probe
//     that carries a hash of the cluster's name and the member's ID. All voters send them, so a failover leaves no gap.
//  2. Before it bootstraps, a node listens for longer than that period. A recall with its own hash stops the bootstrap.
//     A call without a hash delays it, because a cluster without a leader may not know its members' IDs.
//  3. A network partition can hide the recalls. The node therefore keeps listening, also after a restart
//     ([RecordMaintainer.WatchForSplitBrain]).
package join

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/transport/dial"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/ring"
)

const (
	// joinRequestTimeout limits one request for join information.
	joinRequestTimeout = 2 * time.Second
	// maxJoinResponseBytes limits a join response. It fits the gossip addresses of ten thousand nodes.
	maxJoinResponseBytes = 4 << 20
	// maxSeedLength is the length of the longest valid gossip address: a DNS name and a port.
	maxSeedLength = 255 + 6
)

var (
	// ErrRefused means that the node cannot become a member until an operator intervenes.
	ErrRefused = errors.New("clusterkit: the cluster refuses this node")

	// errSeedHasNoCluster means that the contacted node does not belong to a cluster.
	errSeedHasNoCluster = errors.New("it belongs to no cluster yet (is it this node itself, or one that is still " +
		"joining?)")
	// errSeedUnavailable means that a proxy responded. The node behind it may or may not have a cluster.
	errSeedUnavailable = errors.New("the node is unavailable (a proxy or load balancer responded for it)")
	// errSeedHasNoTopology means that the contacted node has a cluster, but has not applied a topology.
	errSeedHasNoTopology = errors.New("it belongs to a cluster that has no leader yet")
	// errDistrust means that this node and the contacted one do not accept each other's credentials.
	errDistrust = errors.New("the credentials do not match")
	// errCannotJoin means that the node has no cluster to join and cannot bootstrap one.
	errCannotJoin = errors.New("clusterkit: this node can neither join nor bootstrap a cluster")
)

// IsPermanent reports whether it is pointless to retry FindCluster after err.
func IsPermanent(err error) bool {
	return errors.Is(err, ErrRefused) || (errors.Is(err, errCannotJoin) && !listen.IsAwaitingAddress(err))
}

// Joiner determines which cluster a node belongs to. Calls of FindCluster must not overlap. The other methods are safe
// for concurrent use.
type Joiner struct {
	config   *config.Config
	ports    *listen.Ports
	identity *raftstore.Identity
	logger   *slog.Logger

	// discovery is nil unless the node has BootstrapExpect and JoinAddr, but no InitialMembers.
	discovery *discovery
	// foundCluster is true once a member has supplied the cluster ID. The node must never bootstrap with that ID.
	foundCluster bool
	// calledWithoutRecall is true once another cluster has called without saying which node it expects.
	calledWithoutRecall bool
	incompatibleLogged  sync.Once
}

// New returns a Joiner. The credentials of ports must be loaded.
func New(c *config.Config, ports *listen.Ports, identity *raftstore.Identity, logger *slog.Logger) *Joiner {
	j := &Joiner{config: c, ports: ports, identity: identity, logger: logger}
	if c.DiscoversMembers() {
		j.discovery = newDiscovery(c)
	}
	return j
}

// Target is the cluster that a node is about to join or bootstrap.
type Target struct {
	ClusterID string
	// Bootstrap is true if this node creates the cluster.
	Bootstrap bool
	// Seeds are the gossip addresses of known members.
	Seeds []string
	// Partitions is the size of a cluster that the node joins for the first time.
	Partitions int
	// Members are the initial members of the cluster that the node creates, if it knows them.
	Members []config.Member
	// AskMembers is set if the node creates the cluster with InitialMembers. It is an attach.AskMembers.
	AskMembers func() map[string]ckhttp.JoinInfo
	// ClusterMismatch is set if JoinAddr and DataDir belong to different clusters. It is fatal only
	// if the cluster in DataDir has no other members. Otherwise the node rejoins that cluster.
	ClusterMismatch error
}

// FindCluster makes one attempt to find the node's cluster. It uses the cluster ID in DataDir if
// there is one. Otherwise it bootstraps a cluster or contacts a member, as the options specify.
func (j *Joiner) FindCluster(ctx context.Context) (Target, error) {
	if err := j.ports.CheckOwnAddresses(); err != nil {
		return Target{}, err
	}
	if clusterID := j.identity.ClusterID(); clusterID != "" {
		return j.rejoin(ctx, clusterID)
	}
	switch {
	case j.config.Bootstrap:
		target, err := j.prepareBootstrap(ctx)
		if errors.Is(err, errRecalled) {
			return Target{}, fmt.Errorf("%w: %w", ErrRefused, err)
		}
		return target, err
	case len(j.config.BootstrapMembers) > 0:
		return j.joinListedOrRevealedCluster(ctx)
	case j.config.DiscoversMembers():
		return j.joinDiscoveredMembers(ctx)
	case j.config.JoinAddr == "":
		return Target{}, fmt.Errorf("%w: DataDir %s belongs to no cluster, and JoinAddr is empty: set JoinAddr "+
			"to the HTTP address of a member, or Bootstrap on the first node of a new cluster",
			errCannotJoin, j.config.DataDir)
	}
	return j.join(ctx, j.config.JoinAddrs...)
}

// rejoin returns the target of a node whose DataDir already belongs to a cluster. The response from JoinAddr
// may be unauthenticated, so it never stops such a node. The Raft leader refuses an incompatible release instead.
func (j *Joiner) rejoin(ctx context.Context, clusterID string) (Target, error) {
	// A bootstrap node may have crashed after it stored the ID but before it wrote the first log
	// entry. It then bootstraps again with the same ID. With discovery, any node may be that node.
	// The others store the ID only after they have received the log, which makes the bootstrap a no-op.
	mayHaveBootstrapped := j.MayBootstrap() || j.config.DiscoversMembers()
	target := Target{ClusterID: clusterID, Bootstrap: mayHaveBootstrapped && !j.foundCluster}
	target.Members = j.config.BootstrapMembers
	if j.config.JoinAddr == "" || len(j.config.BootstrapMembers) > 0 { // With a list, JoinAddr must delay no restart.
		return target, nil
	}
	info, _, err := j.queryMembers(ctx, j.config.JoinAddrs)
	switch {
	case err != nil: // The node can find the members through its Raft log instead.
	case info.ClusterID != clusterID:
		target.ClusterMismatch = fmt.Errorf("%w: DataDir %s belongs to cluster %s, JoinAddr %s to cluster %s: "+
			"correct JoinAddr or its DNS record, or join that cluster as a new node with another, empty DataDir",
			ErrRefused, j.config.DataDir, clusterID, j.config.JoinAddr, info.ClusterID)
	default:
		target.Seeds = info.GossipAddrs
	}
	return target, nil
}

// checkClusterVersion refuses a cluster whose version this release lacks, before a new node opens its cluster port.
// An older leader could not decode the registration, and would advise this node to use a newer release.
func checkClusterVersion(info ckhttp.JoinInfo, addr string) error {
	if info.ClusterVersion == 0 || version.Cluster().Contains(info.ClusterVersion) {
		return nil
	}
	return fsm.OutcomeIncompatibleVersion.Errorf("%w: %s", ErrRefused,
		version.ClusterRefusal("the cluster at "+addr+" has version", info.ClusterVersion))
}

// prepareBootstrap chooses the ID of a new cluster. To prevent a split brain, it first listens on
// the cluster port. It returns errRecalled if this node was a member of a cluster that still exists.
func (j *Joiner) prepareBootstrap(ctx context.Context) (Target, error) {
	target := Target{ClusterID: rand.Text(), Bootstrap: true}
	if _, portNumber, _ := net.SplitHostPort(j.config.RaftAddr); portNumber == "0" {
		return target, nil // No cluster can know an ephemeral port in advance.
	}
	if err := j.listenForRecalls(ctx, target.ClusterID); err != nil {
		return Target{}, err
	}
	return target, nil
}

// MayBootstrap reports whether the options make this node bootstrap a cluster if its DataDir is empty.
// It is false with discovery, where the options single out no node.
func (j *Joiner) MayBootstrap() bool { return j.config.Bootstrap || j.isFirstInitialMember() }

// isFirstInitialMember reports whether this node is the one in InitialMembers that bootstraps the cluster.
func (j *Joiner) isFirstInitialMember() bool {
	return len(j.config.BootstrapMembers) > 0 && j.config.BootstrapMembers[0].ID == j.config.NodeID
}

// joinListedOrRevealedCluster is joinInitialMembers, except that any node behind JoinAddr may reveal a cluster.
//
// Suppose that the list changes from app-0 to app-3 before app-3 has joined. Only JoinAddr then leads to the cluster.
// It need not respond, so its requests run in parallel with those to the list, and share one timeout with their lookup.
func (j *Joiner) joinListedOrRevealedCluster(ctx context.Context) (Target, error) {
	asking, cancel := context.WithTimeout(ctx, joinRequestTimeout)
	defer cancel()
	var responses []joinResponse
	var requests sync.WaitGroup
	requests.Go(func() { responses = j.queryAll(asking, j.expandAddrs(asking, j.config.JoinAddrs), j.isJoinable) })
	target, err := j.joinInitialMembers(ctx, j.config.BootstrapMembers)
	listHasCluster := errors.Is(err, ErrRefused) || (err == nil && !target.Bootstrap)
	if listHasCluster {
		cancel()
	}
	requests.Wait()
	isMember := func(r joinResponse) bool { return r.info.ClusterID != "" && j.checkPeer(r) == nil }
	if !listHasCluster && slices.ContainsFunc(responses, isMember) {
		return j.join(ctx, j.config.JoinAddrs...)
	}
	return target, cmp.Or(err, ctx.Err())
}

// joinInitialMembers joins the cluster of any of the initial members. If none has a cluster, the
// first node bootstraps one, provided that BootstrapExpect nodes have confirmed that they have none.
func (j *Joiner) joinInitialMembers(ctx context.Context, members []config.Member) (Target, error) {
	withoutCluster := 1 // this node
	var errs []error
	for _, other := range members {
		if other.ID == j.config.NodeID {
			continue
		}
		target, err := j.join(ctx, other.Addr)
		if err == nil || errors.Is(err, ErrRefused) || errors.Is(err, errSeedHasNoTopology) {
			return target, err
		}
		if errors.Is(err, errSeedHasNoCluster) {
			withoutCluster++
		}
		errs = append(errs, err)
	}
	if members[0].ID != j.config.NodeID {
		return Target{}, fmt.Errorf("waiting for %s to bootstrap the cluster: %w", members[0].ID, errors.Join(errs...))
	}
	if withoutCluster < j.config.BootstrapExpect {
		return Target{}, fmt.Errorf("%d of the %d expected InitialMembers are reachable: %w", withoutCluster,
			j.config.BootstrapExpect, errors.Join(errs...))
	}
	target, err := j.prepareBootstrap(ctx) // If it is recalled, the node joins once a member responds.
	target.Members = members
	target.AskMembers = func() map[string]ckhttp.JoinInfo {
		responses := make(map[string]ckhttp.JoinInfo)
		for _, other := range members[1:] {
			responses[other.ID], _ = j.fetchJoinInfo(ctx, other.Addr)
		}
		return responses
	}
	return target, err
}

// join fetches the join information from the members at the given HTTP addresses,
// and checks that this node's options are compatible with their cluster.
func (j *Joiner) join(ctx context.Context, addrs ...string) (Target, error) {
	info, from, err := j.queryMembers(ctx, addrs)
	if err != nil {
		return Target{}, fmt.Errorf("JoinAddr %s: %w", strings.Join(addrs, ","), err)
	}
	mismatches := j.config.Mismatches(clusterConfig(info), info.Hash)
	if _, err := ring.ParseHash(info.Hash); err != nil {
		mismatches = append(mismatches, fmt.Errorf("this node's version is too old: %w", err))
	}
	if err := errors.Join(mismatches...); err != nil {
		if j.isOtherCluster(info) && slices.ContainsFunc(addrs, dial.DependsOnDNS) {
			// A stale DNS record can point to an address that another cluster has taken over.
			return Target{}, fmt.Errorf("%w (the cluster at %s; waiting in case DNS is stale)", err, from)
		}
		refusal := fmt.Errorf("%w: %w (the cluster at %s)", ErrRefused, err, from)
		return Target{}, cmp.Or(checkClusterVersion(info, from), refusal)
	}
	if err := checkClusterVersion(info, from); err != nil {
		return Target{}, err
	}
	if err := j.config.CheckMutuallyReachable(from, info.GossipAddrs); err != nil {
		return Target{}, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	j.foundCluster = true
	return Target{ClusterID: info.ClusterID, Seeds: info.GossipAddrs, Partitions: info.Config.PartitionCount}, nil
}
