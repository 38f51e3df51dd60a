package join

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/node/listen"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/dial"
	"github.com/skshohagmiah/clusterkit/internal/transport/peer"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// RequestSeeds requests gossip addresses from the cluster ports at raftAddrs and from the nodes in the options.
// Requests to stale addresses can hang, so they all run concurrently, and each response goes to addSeeds immediately.
// It blocks for up to 2 s. It calls onDistrust for each node whose credentials do not match this node's.
func (j *Joiner) RequestSeeds(
	ctx context.Context, client *peer.Client, raftAddrs []string, addSeeds func([]string), onDistrust func(error),
) {
	ctx, cancel := context.WithTimeout(ctx, joinRequestTimeout)
	defer cancel()
	var requests sync.WaitGroup
	defer requests.Wait()
	for _, addr := range raftAddrs {
		requests.Go(func() {
			identity, err := client.Identity(ctx, addr)
			if errors.Is(err, version.ErrIncompatible) {
				j.logIncompatiblePeer(addr, err)
			}
			if certs.IsDistrust(err) {
				onDistrust(j.distrustError(addr, err))
			}
			if err == nil && identity.GossipAddr != "" {
				addSeeds([]string{identity.GossipAddr})
			}
		})
	}
	for _, addr := range j.config.SeedAddrs() {
		requests.Go(func() {
			info, err := j.fetchJoinInfo(ctx, addr)
			if errors.Is(err, errDistrust) {
				onDistrust(err)
			}
			if err != nil {
				return
			}
			// Accept seeds even from a node without a topology. Gossip rejects other clusters itself.
			addSeeds(info.GossipAddrs)
			if err := checkClusterVersion(info, addr); err != nil && info.ClusterID == j.identity.ClusterID() {
				j.logIncompatiblePeer(addr, err)
			}
		})
	}
}

// distrustError explains that this node and the one at addr do not trust each other. It is no reason to stop trying,
// because a node of another cluster may have taken over that address.
func (j *Joiner) distrustError(addr string, cause error) error {
	if len(j.config.Secrets) > 0 {
		return fmt.Errorf("%w: the node at %s has a different secret, or none: give all nodes the same "+
			"Security.Secret, and add a new one to all before it comes first on any (%w)", errDistrust, addr, cause)
	}
	return fmt.Errorf("%w: give this node the same Security.Secret as the one at %s, or a valid certificate from the "+
		"same CA (%w)", errDistrust, addr, cause)
}

// logIncompatiblePeer explains once why this node may find no peers. Only the Raft leader can refuse a member, but
// the leader cannot reach it if a newer version has changed the protocols. The report may be unauthenticated, so the
// node keeps trying.
func (j *Joiner) logIncompatiblePeer(addr string, err error) {
	j.incompatibleLogged.Do(func() {
		j.logger.Warn("a member reports an incompatible version", "addr", addr, "error", err)
	})
}

// joinResponse is the result of a request for join information.
type joinResponse struct {
	info ckhttp.JoinInfo
	from string
	err  error
}

// queryMembers concurrently queries every address that the given names resolve to, which may include
// this node's own. It returns the first usable response and its source, or the most significant error.
func (j *Joiner) queryMembers(ctx context.Context, members []string) (info ckhttp.JoinInfo, from string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var queries sync.WaitGroup
	defer queries.Wait()
	defer cancel()
	addrs := j.expandAddrs(ctx, members)
	responses := make(chan joinResponse, len(addrs))
	for _, addr := range addrs {
		queries.Go(func() {
			info, err := j.queryMember(ctx, addr)
			responses <- joinResponse{info, addr, err}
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
		return 3
	case errors.Is(err, errDistrust): // JoinAddr may also lead to this node, which would hide that error.
		return 2
	case errors.Is(err, errSeedHasNoCluster):
		return 1
	}
	return 0
}

// expandAddrs concurrently applies expandAddr to all addresses.
func (j *Joiner) expandAddrs(ctx context.Context, addrs []string) []string {
	expanded := make([][]string, len(addrs))
	var lookups sync.WaitGroup
	for i, addr := range addrs {
		lookups.Go(func() { expanded[i] = j.expandAddr(ctx, addr) })
	}
	lookups.Wait()
	return slices.Concat(expanded...)
}

// expandAddr returns one address for each IP address of the host in addr. If the lookup fails,
// it returns addr unchanged, and the dialer resolves the host.
func (j *Joiner) expandAddr(ctx context.Context, addr string) []string {
	host, port, err := net.SplitHostPort(addr)
	hostResolver, canResolve := j.ports.Network.(listen.Resolver)
	if err != nil || !canResolve || host == "" || net.ParseIP(host) != nil {
		return []string{addr}
	}
	ctx, cancel := context.WithTimeout(ctx, joinRequestTimeout)
	defer cancel()
	ips, err := hostResolver.LookupHost(ctx, host)
	if err != nil || len(ips) == 0 {
		return []string{addr}
	}
	// A single address may be a proxy that routes by name. Discovery needs the IP address, to query the node again.
	if len(ips) == 1 && !j.config.DiscoversMembers() {
		return []string{addr}
	}
	addrs := make([]string, len(ips))
	for i, ip := range ips {
		addrs[i] = net.JoinHostPort(ip.String(), port)
	}
	return addrs
}

// queryMember fetches the join information from one address, and checks that it is complete and valid.
func (j *Joiner) queryMember(ctx context.Context, addr string) (ckhttp.JoinInfo, error) {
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
// the node dials only addresses that the operator configured, and validated referrals.
func (j *Joiner) fetchJoinInfo(ctx context.Context, addr string) (info ckhttp.JoinInfo, err error) {
	ctx, cancel := context.WithTimeout(ctx, joinRequestTimeout)
	defer cancel()
	if host, port, err := net.SplitHostPort(addr); err == nil && host == "" {
		addr = net.JoinHostPort("127.0.0.1", port)
	}
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return j.ports.Network.DialContext(ctx, addr)
		},
		DisableKeepAlives: true,
	}
	scheme := "http://"
	if store := j.ports.Certs(); store != nil {
		scheme = "https://"
		transport.TLSClientConfig = store.ClientConfig()
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+addr+"/join-info", nil)
	if err != nil {
		return info, err
	}
	resp, err := transport.RoundTrip(req)
	if _, hasNoTLS := errors.AsType[tls.RecordHeaderError](err); hasNoTLS {
		return info, j.distrustError(addr, errors.New("it responds without TLS; is this the HTTPAddr of a member?"))
	}
	if certs.IsDistrust(err) {
		return info, j.distrustError(addr, err)
	}
	if listen.IsUnresolved(err) {
		return info, fmt.Errorf("%w (%s)", err, dial.UnresolvedAdvice)
	}
	if err != nil {
		return info, fmt.Errorf("%w (check that this is the HTTPAddr of a running member, that both nodes or neither "+
			"have a secret or certificates, and that the network passes packets as large as its MTU)", err)
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxJoinResponseBytes))
	switch {
	case err != nil:
		return info, err
	case resp.StatusCode == http.StatusServiceUnavailable:
		return info, errSeedUnavailable
	case bytes.Contains(body, []byte(ckhttp.OtherHostRefusal)):
		return info, errors.New("that node has no credentials and its RaftAddr is on loopback, so it serves only its " +
			"own host: give every node a RaftAddr that the others can reach, and the same Security.Secret")
	case resp.StatusCode == http.StatusForbidden, bytes.Contains(body, []byte(certs.HTTPSRequired)):
		return info, j.distrustError(addr, fmt.Errorf("GET /join-info returned %d", resp.StatusCode))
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
