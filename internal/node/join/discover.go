package join

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/node/membership"
)

// distrustMemory outlasts a pause or a restart of a node with other credentials.
const distrustMemory = time.Minute

// discovery is the state of a node that finds its InitialMembers through JoinAddr.
type discovery struct {
	formation membership.Formation
	expected  int                               // BootstrapExpect
	started   time.Time                         // the origin of the formation's clock
	ballot    atomic.Pointer[membership.Ballot] // a copy of the formation's ballot for the HTTP server
	// lastResponse holds the addresses at which peers have responded recently. The node keeps querying them,
	// so that partial DNS answers add up, and a changed answer cannot hide a known peer.
	lastResponse map[string]time.Time
	// lastDistrust holds the addresses at which nodes with other credentials have responded within distrustMemory.
	lastDistrust map[string]time.Time
	// referrals holds the valid Ballot.Referral of each of those peers in the latest round. A referral does not enter
	// lastResponse, and the node ignores the referral in its response. One peer thus adds at most one request.
	referrals []string
}

func newDiscovery(c *config.Config) *discovery {
	ballot := membership.Ballot{
		Process: rand.Text(), ClusterName: c.Cluster.ClusterName, Expect: c.BootstrapExpect, NonVoter: c.NonVoter,
	}
	d := &discovery{
		formation:    membership.NewFormation(membership.FreshNode{ID: c.NodeID, Addr: c.HTTPAddr, Ballot: ballot}),
		expected:     c.BootstrapExpect,
		started:      time.Now(),
		lastResponse: make(map[string]time.Time),
		lastDistrust: make(map[string]time.Time),
	}
	d.ballot.Store(new(d.formation.Ballot()))
	return d
}

// knownAddrs returns the addresses to query in addition to those in DNS. It forgets the ones that stay silent.
func (d *discovery) knownAddrs() []string {
	maps.DeleteFunc(d.lastResponse, func(addr string, responded time.Time) bool {
		return addr != d.formation.AwaitedAddr() && time.Since(responded) > membership.FormationTimeout
	})
	return slices.Collect(maps.Keys(d.lastResponse))
}

// decide passes a survey to the formation, and publishes the new ballot. It returns the InitialMembers if this
// node may bootstrap the cluster. Otherwise the error says what the node waits for.
func (d *discovery) decide(s survey) ([]config.Member, error) {
	nodes, err := d.formation.Next(membership.FormationObservation{
		Now:           time.Since(d.started),
		ClusterExists: len(s.memberAddrs) > 0,
		Nodes:         s.freshNodes,
	})
	ballot := d.formation.Ballot()
	ballot.Referral = membership.LowestCandidateAddr(s.freshNodes)
	d.ballot.Store(&ballot)
	// A node with other credentials cannot say whether it has a cluster. One may be a stale DNS record, but
	// enough for a quorum are what the new nodes see in a rollout with a wrong secret.
	maps.DeleteFunc(d.lastDistrust, func(_ string, at time.Time) bool { return time.Since(at) > distrustMemory })
	if err == nil && len(d.lastDistrust) > d.expected/2 {
		err = fmt.Errorf("%d nodes with other credentials may already have a cluster", len(d.lastDistrust))
	}
	if err != nil {
		return nil, errors.Join(err, errors.Join(s.uncounted...))
	}
	members := make([]config.Member, len(nodes))
	for i, node := range nodes {
		members[i] = config.Member{ID: node.ID, Addr: node.Addr}
	}
	return members, nil
}

// Ballot returns the node's vote for a bootstrap node, or nil unless it has both BootstrapExpect and JoinAddr.
// The caller must not modify the result.
func (j *Joiner) Ballot() *membership.Ballot {
	if j.discovery == nil {
		return nil
	}
	return j.discovery.ballot.Load()
}

// joinDiscoveredMembers joins the cluster of any node behind JoinAddr. If there is none and the nodes have chosen
// this one, it runs the InitialMembers protocol with them.
func (j *Joiner) joinDiscoveredMembers(ctx context.Context) (Target, error) {
	found := j.surveyPeers(ctx)
	members, err := j.discovery.decide(found)
	if len(found.memberAddrs) > 0 {
		return j.join(ctx, found.memberAddrs...)
	}
	if err != nil {
		return Target{}, fmt.Errorf("JoinAddr %s: %w", j.config.JoinAddr, err)
	}
	target, err := j.joinInitialMembers(ctx, members)
	if err != nil || !target.Bootstrap {
		return target, err
	}
	// While the node listened for recalls, it may have lost its voters, or DNS may have revealed a cluster.
	members, err = j.discovery.decide(j.surveyPeers(ctx))
	if err := errors.Join(err, ctx.Err()); err != nil {
		return Target{}, fmt.Errorf("JoinAddr %s: %w", j.config.JoinAddr, err)
	}
	j.logger.Info("found the expected nodes, bootstrapping the cluster", "initial_members", members)
	return target, nil
}

// survey is the result of one round of requests.
type survey struct {
	memberAddrs []string // the addresses of nodes that belong to a cluster
	freshNodes  []membership.FreshNode
	uncounted   []error // why each of the other addresses does not count
}

// surveyPeers queries all addresses of JoinAddr, of known peers and of their referrals, and classifies the responses.
func (j *Joiner) surveyPeers(ctx context.Context) survey {
	d := j.discovery
	listed := append(d.knownAddrs(), j.expandAddrs(ctx, j.config.JoinAddrs)...)
	addrs := slices.Concat(listed, d.referrals)
	if awaited := d.formation.AwaitedAddr(); awaited != "" {
		addrs = append(addrs, awaited)
	}
	d.referrals = nil
	var s survey
	for _, r := range j.queryAll(ctx, addrs, j.isJoinable) {
		if err := j.checkPeer(r); err != nil {
			s.uncounted = append(s.uncounted, fmt.Errorf("%s does not count: %w", r.from, err))
			if errors.Is(err, errDistrust) {
				d.lastDistrust[r.from] = time.Now()
			}
			continue
		}
		delete(d.lastDistrust, r.from)
		if slices.Contains(listed, r.from) {
			d.lastResponse[r.from] = time.Now()
			if ballot := r.info.Ballot; ballot != nil && j.isValidReferral(ballot.Referral) {
				d.referrals = append(d.referrals, ballot.Referral)
			}
		}
		if r.info.ClusterID != "" {
			s.memberAddrs = append(s.memberAddrs, r.from)
			continue
		}
		node := membership.FreshNode{ID: r.info.NodeID, Addr: r.from, Ballot: *r.info.Ballot}
		s.freshNodes = append(s.freshNodes, node)
	}
	return s
}

// isValidReferral reports whether addr consists of a port and an IP address that a node may have.
// It may come from an unauthenticated response, and it becomes part of a URL.
func (j *Joiner) isValidReferral(addr string) bool {
	parsed, err := netip.ParseAddrPort(addr)
	return err == nil && parsed.Addr().Zone() == "" && j.config.Allowed.CheckDialable(parsed.Addr()) == nil
}

// isJoinable reports whether the responder has the topology of a cluster that this node could join.
func (j *Joiner) isJoinable(r joinResponse) bool {
	return r.info.ClusterID != "" && r.info.Config != nil && j.checkPeer(r) == nil
}

// queryAll concurrently fetches the join information from each distinct address. It cancels the remaining requests
// once a response is decisive, so that stale DNS records do not delay the node.
func (j *Joiner) queryAll(ctx context.Context, addrs []string, isDecisive func(joinResponse) bool) []joinResponse {
	addrs = slices.Compact(slices.Sorted(slices.Values(addrs)))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	responses := make([]joinResponse, len(addrs))
	var queries sync.WaitGroup
	for i, addr := range addrs {
		queries.Go(func() {
			info, err := j.fetchJoinInfo(ctx, addr)
			responses[i] = joinResponse{info, addr, err}
			if isDecisive(responses[i]) {
				cancel()
			}
		})
	}
	queries.Wait()
	return responses
}

// checkPeer returns an error unless the responder belongs to a cluster that may be this node's, or wants to form it.
func (j *Joiner) checkPeer(r joinResponse) error {
	switch {
	case r.err != nil:
		return r.err
	case j.isOtherCluster(r.info):
		return fmt.Errorf("it belongs to a cluster with the ClusterName %.64q", r.info.Config.ClusterName)
	case r.info.ClusterID != "":
		return nil
	case r.info.Ballot == nil:
		return errors.New("it does not have both BootstrapExpect and JoinAddr")
	case r.info.Ballot.ClusterName != j.config.Cluster.ClusterName:
		return fmt.Errorf("its ClusterName is %.64q, not %q", r.info.Ballot.ClusterName, j.config.Cluster.ClusterName)
	}
	return nil
}

// isOtherCluster reports whether the options name a different cluster than info does.
func (j *Joiner) isOtherCluster(info ckhttp.JoinInfo) bool {
	name := j.config.Requested.ClusterName
	return name != "" && info.Config != nil && info.Config.ClusterName != name
}
