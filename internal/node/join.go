package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// joinRequestTimeout limits one request for join information.
	joinRequestTimeout = 2 * time.Second
	// maxJoinResponseBytes limits a join response. It fits the gossip addresses of ten thousand nodes.
	maxJoinResponseBytes = 4 << 20
	// maxSeedLength is the length of the longest valid gossip address: a DNS name and a port.
	maxSeedLength = 255 + 6
	// joinBackoffMin and joinBackoffMax bound the delay between join attempts.
	joinBackoffMin = 100 * time.Millisecond
	joinBackoffMax = 5 * time.Second
)

var (
	// errSeedHasNoCluster means that the contacted node does not belong to a cluster.
	errSeedHasNoCluster = errors.New("it belongs to no cluster yet (is it this node itself, or one that is still " +
		"joining?)")
	// errSeedUnavailable means that a proxy responded. The node behind it may or may not have a cluster.
	errSeedUnavailable = errors.New("the node is unavailable (a proxy or load balancer responded for it)")
	// errSeedHasNoTopology means that the contacted node has a cluster, but has not applied a topology.
	errSeedHasNoTopology = errors.New("it belongs to a cluster that has no leader yet")
	// errCannotJoin means that the node has no cluster to join and cannot bootstrap one.
	errCannotJoin = errors.New("clusterkit: this node can neither join nor bootstrap a cluster")
)

// isPermanentJoinError reports whether it is pointless to retry findCluster after err.
func isPermanentJoinError(err error) bool {
	return errors.Is(err, ErrRefused) || (errors.Is(err, errCannotJoin) && !isAwaitingAddress(err))
}

// joiner determines which cluster a node belongs to. A node needs the cluster ID before it opens its
// cluster port, because streams and gossip use the ID to reject other clusters.
type joiner struct {
	config      *config.Config
	network     config.Network
	credentials *credentials
	identity    *raftstore.Identity
	logger      *slog.Logger

	// calledWithoutRecall is true once another cluster has called without saying which node it expects.
	calledWithoutRecall bool
}

// joinTarget is the cluster that a node is about to join or bootstrap.
type joinTarget struct {
	clusterID string
	// bootstrap is true if this node creates the cluster.
	bootstrap bool
	// seeds are the gossip addresses of known members.
	seeds []string
	// clusterMismatch is set if JoinAddr and DataDir belong to different clusters. It is fatal only
	// if the cluster in DataDir has no other members. Otherwise the node rejoins that cluster.
	clusterMismatch error
}

// findCluster makes one attempt to find the node's cluster. It uses the cluster ID in DataDir if
// there is one. Otherwise it bootstraps a cluster or contacts a member, as the options specify.
func (j *joiner) findCluster(ctx context.Context) (joinTarget, error) {
	if err := j.checkOwnAddresses(); err != nil {
		return joinTarget{}, err
	}
	if clusterID := j.identity.ClusterID(); clusterID != "" {
		return j.rejoin(ctx, clusterID)
	}
	switch {
	case j.config.Bootstrap:
		target, err := j.prepareBootstrap(ctx)
		if errors.Is(err, errRecalled) {
			return joinTarget{}, fmt.Errorf("%w: %w", ErrRefused, err)
		}
		return target, err
	case len(j.config.BootstrapMembers) > 0:
		return j.joinInitialMembers(ctx)
	case j.config.JoinAddr == "":
		return joinTarget{}, fmt.Errorf("%w: DataDir %s belongs to no cluster, and JoinAddr is empty: set JoinAddr "+
			"to the HTTP address of a member, or Bootstrap on the first node of a new cluster",
			errCannotJoin, j.config.DataDir)
	}
	return j.join(ctx, j.config.JoinAddrs...)
}

// checkOwnAddresses returns an error if RaftAddr or GossipAddr is not an address of this machine yet.
// An advertised address with a bind address may belong to any host.
func (j *joiner) checkOwnAddresses() error {
	for _, option := range []struct{ name, addr string }{
		{"RaftAddr", cmp.Or(j.config.RaftBindAddr, j.config.RaftAddr)},
		{"GossipAddr", cmp.Or(j.config.GossipBindAddr, j.config.GossipAddr)},
	} {
		host, _, _ := net.SplitHostPort(option.addr)
		if host == "" {
			continue
		}
		l, err := j.network.Listen(net.JoinHostPort(host, "0"))
		if err == nil {
			_ = l.Close()
		} else if isAwaitingAddress(err) {
			return fmt.Errorf("%s %s: %w (waiting for it to become an address of this machine; "+
				"behind NAT, set Bind.RaftAddr and Bind.GossipAddr)",
				option.name, option.addr, err)
		}
	}
	if host, ok := j.network.(hostNetwork); ok && j.config.GossipBindAddr != "" {
		if _, err := host.resolveListenAddr(j.config.GossipAddr); err != nil {
			return fmt.Errorf("GossipAddr %s: %w (waiting for it to resolve)", j.config.GossipAddr, err)
		}
	}
	return nil
}

// rejoin returns the target of a node whose DataDir already belongs to a cluster. The response from JoinAddr
// may be unauthenticated, so it never stops such a node. The Raft leader refuses an incompatible release instead.
func (j *joiner) rejoin(ctx context.Context, clusterID string) (joinTarget, error) {
	// A bootstrap node may have crashed after it stored the ID but before it wrote the first log
	// entry. It then bootstraps again with the same ID.
	target := joinTarget{clusterID: clusterID, bootstrap: j.mayBootstrap()}
	if j.config.JoinAddr == "" {
		return target, nil
	}
	info, _, err := j.queryMembers(ctx, j.config.JoinAddrs)
	switch {
	case err != nil: // The node can find the members through its Raft log instead.
	case info.ClusterID != clusterID:
		target.clusterMismatch = fmt.Errorf("%w: DataDir %s belongs to cluster %s, JoinAddr %s to cluster %s: "+
			"correct one of them, or wipe the whole DataDir to join as a new node",
			ErrRefused, j.config.DataDir, clusterID, j.config.JoinAddr, info.ClusterID)
	default:
		target.seeds = info.GossipAddrs
	}
	return target, nil
}

// checkClusterVersion refuses a cluster that is too new for this release, before a new node opens its cluster port.
// The member at addr may lag behind the cluster, so only the leader can decide that the cluster is too old.
func checkClusterVersion(info ckhttp.JoinInfo, addr string) error {
	if info.ClusterVersion <= version.Cluster().Max {
		return nil
	}
	return fsm.OutcomeIncompatibleVersion.Errorf("%w: %s", ErrRefused,
		version.Cluster().Refusal("the cluster at "+addr+" has version", info.ClusterVersion))
}

// prepareBootstrap chooses the ID of a new cluster. To prevent a split brain, it first listens on
// the cluster port. It returns errRecalled if this node was a member of a cluster that still exists.
func (j *joiner) prepareBootstrap(ctx context.Context) (joinTarget, error) {
	target := joinTarget{clusterID: rand.Text(), bootstrap: true}
	if _, portNumber, _ := net.SplitHostPort(j.config.RaftAddr); portNumber == "0" {
		return target, nil // No cluster can know an ephemeral port in advance.
	}
	if err := j.listenForRecalls(ctx, target.clusterID); err != nil {
		return joinTarget{}, err
	}
	return target, nil
}

// mayBootstrap reports whether the options make this node bootstrap a cluster if its DataDir is empty.
func (j *joiner) mayBootstrap() bool { return j.config.Bootstrap || j.isFirstInitialMember() }

// isFirstInitialMember reports whether this node is the one in InitialMembers that bootstraps the cluster.
func (j *joiner) isFirstInitialMember() bool {
	return len(j.config.BootstrapMembers) > 0 && j.config.BootstrapMembers[0].ID == j.config.NodeID
}

// joinInitialMembers joins the cluster of any node in InitialMembers. If none has a cluster, the
// first node bootstraps one, provided that BootstrapExpect nodes have confirmed that they have none.
func (j *joiner) joinInitialMembers(ctx context.Context) (joinTarget, error) {
	withoutCluster := 1 // this node
	var errs []error
	for _, other := range j.config.BootstrapMembers {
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
	if !j.isFirstInitialMember() {
		return joinTarget{}, fmt.Errorf("waiting for %s to bootstrap the cluster: %w", j.config.BootstrapMembers[0].ID,
			errors.Join(errs...))
	}
	if withoutCluster < j.config.BootstrapExpect {
		return joinTarget{}, fmt.Errorf("%d of the %d expected InitialMembers are reachable: %w", withoutCluster,
			j.config.BootstrapExpect, errors.Join(errs...))
	}
	return j.prepareBootstrap(ctx) // If it is recalled, the node joins once a member responds.
}

// join fetches the join information from the members at the given HTTP addresses,
// and checks that this node's options are compatible with their cluster.
func (j *joiner) join(ctx context.Context, addrs ...string) (joinTarget, error) {
	info, from, err := j.queryMembers(ctx, addrs)
	if err != nil {
		return joinTarget{}, fmt.Errorf("JoinAddr %s: %w", strings.Join(addrs, ","), err)
	}
	mismatches := j.config.Mismatches(clusterConfig(info), info.Hash)
	if _, err := ring.ParseHash(info.Hash); err != nil {
		mismatches = append(mismatches, fmt.Errorf("this node's version is too old: %w", err))
	}
	if err := errors.Join(mismatches...); err != nil {
		name := j.config.Requested.ClusterName
		if name != "" && name != info.Config.ClusterName && slices.ContainsFunc(addrs, dependsOnDNS) {
			// A stale DNS record can point to an address that another cluster has taken over.
			return joinTarget{}, fmt.Errorf("%w (the cluster at %s; waiting in case DNS is stale)", err, from)
		}
		refusal := fmt.Errorf("%w: %w (the cluster at %s)", ErrRefused, err, from)
		return joinTarget{}, cmp.Or(checkClusterVersion(info, from), refusal)
	}
	if err := checkClusterVersion(info, from); err != nil {
		return joinTarget{}, err
	}
	if err := j.config.CheckMutuallyReachable(from, info.GossipAddrs); err != nil {
		return joinTarget{}, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return joinTarget{clusterID: info.ClusterID, seeds: info.GossipAddrs}, nil
}

// queryMembers concurrently queries every address that the given names resolve to, which may include
// this node's own. It returns the first usable response and its source, or the most significant error.
func (j *joiner) queryMembers(ctx context.Context, members []string) (info ckhttp.JoinInfo, from string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var queries sync.WaitGroup
	defer queries.Wait()
	defer cancel()
	type response struct {
		info ckhttp.JoinInfo
		from string
		err  error
	}
	addrs := slices.Concat(mapConcurrently(members, func(addr string) []string { return j.expandAddr(ctx, addr) })...)
	responses := make(chan response, len(addrs))
	for _, addr := range addrs {
		queries.Go(func() {
			info, err := j.queryMember(ctx, addr)
			responses <- response{info, addr, err}
		})
	}
	for range addrs {
		r := <-responses
		if r.err == nil {
			return r.info, r.from, nil
		}
		if err == nil || joinErrorPriority(r.err) > joinErrorPriority(err) {
			err = r.err
		}
	}
	return ckhttp.JoinInfo{}, "", err
}

// joinErrorPriority ranks the errors of queryMember. A sign that a cluster may exist ranks highest,
// because it must prevent a bootstrap. A dial error ranks lowest, because a node can have
// several addresses and may have responded at another one.
func joinErrorPriority(err error) int {
	switch {
	case errors.Is(err, errSeedHasNoTopology), errors.Is(err, errSeedUnavailable):
		return 2
	case errors.Is(err, errSeedHasNoCluster):
		return 1
	}
	return 0
}

// expandAddr returns one address for each IP address of the host in addr. If the lookup fails or
// finds only one IP address, it returns addr unchanged, and the dialer resolves the host.
func (j *joiner) expandAddr(ctx context.Context, addr string) []string {
	host, port, err := net.SplitHostPort(addr)
	hostResolver, canResolve := j.network.(resolver)
	if err != nil || !canResolve || host == "" || net.ParseIP(host) != nil {
		return []string{addr}
	}
	ctx, cancel := context.WithTimeout(ctx, joinRequestTimeout)
	defer cancel()
	ips, err := hostResolver.LookupHost(ctx, host)
	if err != nil || len(ips) < 2 {
		return []string{addr}
	}
	addrs := make([]string, len(ips))
	for i, ip := range ips {
		addrs[i] = net.JoinHostPort(ip.String(), port)
	}
	return addrs
}

// queryMember fetches the join information from one address, and checks that it is complete and valid.
func (j *joiner) queryMember(ctx context.Context, addr string) (ckhttp.JoinInfo, error) {
	info, err := j.fetchJoinInfo(ctx, addr)
	switch {
	case err != nil:
		return info, err
	case info.ClusterID == "":
		return info, errSeedHasNoCluster
	case info.Config == nil || len(info.GossipAddrs) == 0:
		return info, errSeedHasNoTopology
	}
	// The node stores the cluster ID permanently, so apply the same validation as for a bootstrap.
	bootstrap := fsm.Bootstrap{ClusterID: info.ClusterID, Config: clusterConfig(info), Hash: info.Hash}
	if err := bootstrap.Validate(); err != nil {
		// A newer cluster may have settings that this release rejects.
		invalid := fmt.Errorf("GET /join-info: %w: is this a ClusterKit HTTP address?", err)
		return info, cmp.Or(checkClusterVersion(info, addr), invalid)
	}
	return info, nil
}

// clusterConfig extracts the cluster's configuration from join information.
func clusterConfig(info ckhttp.JoinInfo) topology.Config {
	return topology.Config{
		ClusterName:       info.Config.ClusterName,
		PartitionCount:    info.Config.PartitionCount,
		ReplicationFactor: info.Config.ReplicationFactor,
	}
}

// fetchJoinInfo sends GET /join-info to addr. A node with certificates uses mutual TLS. The request
// carries no bearer token, because the server may be untrusted. It follows no redirects, so that
// the node dials only addresses that the operator configured.
func (j *joiner) fetchJoinInfo(ctx context.Context, addr string) (info ckhttp.JoinInfo, err error) {
	ctx, cancel := context.WithTimeout(ctx, joinRequestTimeout)
	defer cancel()
	if host, port, err := net.SplitHostPort(addr); err == nil && host == "" {
		addr = net.JoinHostPort("127.0.0.1", port)
	}
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return j.network.DialContext(ctx, addr)
		},
		DisableKeepAlives: true,
	}
	scheme := "http://"
	if store := j.credentials.certs.Load(); store != nil {
		scheme = "https://"
		transport.TLSClientConfig = store.ClientConfig()
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+addr+"/join-info", nil)
	if err != nil {
		return info, err
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return info, fmt.Errorf("%w (check that this is the HTTPAddr of a running member, and that both nodes have "+
			"certificates from the same CA, or none)", err)
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxJoinResponseBytes))
	switch {
	case err != nil:
		return info, err
	case resp.StatusCode == http.StatusServiceUnavailable:
		return info, errSeedUnavailable
	case resp.StatusCode != http.StatusOK:
		return info, fmt.Errorf("GET /join-info returned %d: is this the HTTPAddr of a member "+
			"with a compatible release?", resp.StatusCode)
	}
	if err := json.Unmarshal(body, &info); err != nil {
		return info, fmt.Errorf("GET /join-info: %w: is this the HTTPAddr of a member?", err)
	}
	if info.NodeID == "" {
		return info, errSeedUnavailable
	}
	info.GossipAddrs = slices.DeleteFunc(info.GossipAddrs, func(seed string) bool {
		_, _, err := net.SplitHostPort(seed)
		return err != nil || len(seed) > maxSeedLength
	})
	return info, nil
}

// backOff sleeps for a delay that grows with the number of consecutive failures.
// It returns false if ctx is canceled first.
func backOff(ctx context.Context, failures int) bool {
	return wakeup.Sleep(ctx, wakeup.Backoff(failures, joinBackoffMin, joinBackoffMax))
}
