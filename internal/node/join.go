package node

import (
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
	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/topology"
)

// A node must know its ClusterID before it opens its cluster port: the ID
// tells streams and gossip of other clusters apart. It comes, in this order,
// from DataDir, from founding, or from a member that the node joins.

const (
	// askTimeout bounds one question to a member.
	askTimeout = 2 * time.Second
	// maxAnswer bounds what a member may answer: where ten thousand nodes gossip.
	maxAnswer = 4 << 20
	// maxSeed is the longest gossip address that is tried: a DNS name and a port.
	maxSeed = 255 + 6
	// joinBackoffMin and joinBackoffMax bound the pause between attempts to
	// find a cluster; attempts never end.
	joinBackoffMin = 100 * time.Millisecond
	joinBackoffMax = 5 * time.Second
	// foundListen is how long a founder listens for members of another cluster:
	// its voters ask every 0.5 s for nodes that are not there.
	foundListen = 700 * time.Millisecond
)

// joinTarget is how a node enters its cluster.
type joinTarget struct {
	clusterID string
	// bootstrap is true when this node founds the cluster.
	bootstrap bool
	// seeds are gossip addresses of members, to begin with.
	seeds []string
	// wrongCluster says that JoinAddr is a member of another cluster than DataDir. It
	// refuses a node whose own cluster has nobody else; others go back to theirs.
	wrongCluster error
}

// errNoCluster is a member's answer that it belongs to no cluster yet.
var errNoCluster = errors.New("it belongs to no cluster yet (is it this node itself, or one that still joins?)")

// errNotAvailable is a proxy's answer: the node behind it may or may not have a cluster.
var errNotAvailable = errors.New("the node is unavailable (a proxy or load balancer answered for it)")

// errNoMap is a member's answer that it belongs to a cluster, and has no map of it yet.
var errNoMap = errors.New("it belongs to a cluster that has no leader yet")

// errNoSeeds is final: neither DataDir nor the options name a cluster, or none can be founded.
var errNoSeeds = errors.New("clusterkit: this node can neither join nor found a cluster")

// enter finds this node's way into its cluster, asking once. An error that
// wraps ErrRefused or errNoSeeds is final; after any other it helps to ask again.
func (b *base) enter(ctx context.Context) (joinTarget, error) {
	c := b.config
	if err := b.checkOwnNames(); err != nil {
		return joinTarget{}, err
	}
	if id := b.identity.ClusterID(); id != "" {
		// A founder that crashed between choosing the ID and its first log
		// entry founds again, under the same ID.
		target := joinTarget{clusterID: id, bootstrap: c.Bootstrap || b.isFounder()}
		if c.JoinAddr != "" {
			switch e, _, err := b.ask(ctx, c.Joins); {
			case err != nil: // the log knows the members, and so will gossip
			case e.ClusterID != id:
				target.wrongCluster = fmt.Errorf("%w: DataDir %s belongs to cluster %s, JoinAddr %s to cluster %s: "+
					"correct one of them, or wipe the whole DataDir to join as a new node",
					ErrRefused, c.DataDir, id, c.JoinAddr, e.ClusterID)
			default:
				target.seeds = e.GossipAddrs
			}
		}
		return target, nil
	}
	switch {
	case c.Bootstrap:
		return b.enterFirst(ctx)
	case len(c.Founders) > 0:
		return b.enterInitial(ctx)
	case c.JoinAddr == "":
		return joinTarget{}, fmt.Errorf("%w: DataDir %s knows no cluster, and JoinAddr is empty: set JoinAddr to "+
			"the HTTP address of a member, or Bootstrap on the first node of a new cluster",
			errNoSeeds, c.DataDir)
	}
	return b.join(ctx, c.Joins...)
}

// enterFirst founds a cluster, unless nodes of another one call this node: then
// it was a member of theirs and has lost its DataDir, and a second cluster would
// own every partition once more.
func (b *base) enterFirst(ctx context.Context) (joinTarget, error) {
	c := b.config
	target := joinTarget{clusterID: rand.Text(), bootstrap: true}
	if _, number, _ := net.SplitHostPort(c.RaftAddr); number == "0" {
		return target, nil // nobody can know the port before it is opened
	}
	port, err := b.listen(target.clusterID, slog.New(slog.DiscardHandler))
	if err != nil {
		return joinTarget{}, fmt.Errorf("%w: %w", errNoSeeds, err)
	}
	listening, cancel := context.WithTimeout(ctx, foundListen)
	ran := make(chan error, 1)
	go func() { ran <- port.Run(listening) }()
	defer func() { cancel(); <-ran }()
	select {
	case from := <-port.Foreign():
		return joinTarget{}, fmt.Errorf("%w: %s", ErrRefused, b.secondCluster(from))
	case <-listening.Done():
		return target, ctx.Err() // a node that is stopped has not listened long enough
	}
}

// secondCluster says what is wrong when a node that founds, or has just founded, is
// called by members of another cluster.
func (b *base) secondCluster(from string) string {
	remedy := "set JoinAddr to the HTTP address of one of its members, instead of Bootstrap (the default of " +
		"node-1), to join it as a new node"
	if len(b.config.Founders) > 0 {
		remedy = "it joins as a new node as soon as another one of InitialMembers answers"
	}
	return fmt.Sprintf("DataDir %s is empty, and the cluster of the node at %s knows this node by its RaftAddr %s: "+
		"%s; to found another cluster, stop that one first or choose another RaftAddr",
		b.config.DataDir, from, b.config.RaftAddr, remedy)
}

// isFounder reports whether this node founds the cluster of InitialMembers.
func (b *base) isFounder() bool {
	return len(b.config.Founders) > 0 && b.config.Founders[0].ID == b.config.NodeID
}

// enterInitial joins the cluster of InitialMembers if any of them belongs to
// one, and founds it if this node is the one to do so.
func (b *base) enterInitial(ctx context.Context) (joinTarget, error) {
	fresh := 1 // this node
	var errs []error
	for _, m := range b.config.Founders {
		if m.ID == b.config.NodeID {
			continue
		}
		target, err := b.join(ctx, m.Addr)
		if err == nil || errors.Is(err, ErrRefused) || errors.Is(err, errNoMap) {
			return target, err
		}
		if errors.Is(err, errNoCluster) {
			fresh++
		}
		errs = append(errs, err)
	}
	if !b.isFounder() {
		return joinTarget{}, fmt.Errorf("waiting for %s to found the cluster: %w", b.config.Founders[0].ID,
			errors.Join(errs...))
	}
	if fresh < b.config.BootstrapExpect {
		return joinTarget{}, fmt.Errorf("%d of the %d expected InitialMembers are reachable: %w", fresh,
			b.config.BootstrapExpect, errors.Join(errs...))
	}
	target, err := b.enterFirst(ctx)
	if errors.Is(err, ErrRefused) {
		// The others belong to a cluster, and will say so when they can be asked.
		return joinTarget{}, errors.New(b.secondCluster("another member"))
	}
	return target, err
}

// join asks the members at HTTP addresses for their cluster and checks that
// this node may belong to it.
func (b *base) join(ctx context.Context, addrs ...string) (joinTarget, error) {
	e, addr, err := b.ask(ctx, addrs)
	if err != nil {
		return joinTarget{}, fmt.Errorf("JoinAddr %s: %w", strings.Join(addrs, ","), err)
	}
	differences := b.config.Differences(configOf(e), e.Hash)
	if _, err := ring.ParseHash(e.Hash); err != nil {
		differences = append(differences, fmt.Errorf("this node's version is too old: %w", err))
	}
	if err := errors.Join(differences...); err != nil {
		return joinTarget{}, fmt.Errorf("%w: %w (the cluster at %s)", ErrRefused, err, addr)
	}
	if err := b.config.Apart(addr, e.GossipAddrs); err != nil {
		return joinTarget{}, fmt.Errorf("%w: %w", ErrRefused, err)
	}
	return joinTarget{clusterID: e.ClusterID, seeds: e.GossipAddrs}, nil
}

// ask asks members for the way into their cluster. Of all addresses that their names
// have, this node's own among them, the first with a cluster counts, and is returned.
func (b *base) ask(ctx context.Context, members []string) (e ckhttp.Entrance, from string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	type answer struct {
		e    ckhttp.Entrance
		from string
		err  error
	}
	addrs := slices.Concat(atOnce(members, func(addr string) []string { return b.behind(ctx, addr) })...)
	answers := make(chan answer, len(addrs))
	for _, one := range addrs {
		asking.Go(func() {
			e, err := b.askOne(ctx, one)
			answers <- answer{e, one, err}
		})
	}
	// Who says nothing may have a cluster; who cannot be dialled may be another
	// address of one that has answered.
	weight := func(err error) int {
		switch {
		case errors.Is(err, errNoMap), errors.Is(err, errNotAvailable):
			return 2
		case errors.Is(err, errNoCluster):
			return 1
		}
		return 0
	}
	for range addrs {
		a := <-answers
		if a.err == nil {
			return a.e, a.from, nil
		}
		if err == nil || weight(a.err) > weight(err) {
			err = a.err
		}
	}
	return e, "", err
}

// askOne returns an answer by which a node can join.
func (b *base) askOne(ctx context.Context, addr string) (ckhttp.Entrance, error) {
	e, err := b.entrance(ctx, addr)
	switch {
	case err != nil:
		return e, err
	case e.ClusterID == "":
		return e, errNoCluster
	case e.Config == nil || len(e.GossipAddrs) == 0:
		return e, errNoMap
	}
	// What is kept in DataDir for good must be what a cluster can be founded as.
	if err := (topology.Found{ClusterID: e.ClusterID, Config: configOf(e), Hash: e.Hash}).Validate(); err != nil {
		return e, fmt.Errorf("GET /entrance: %w: is this a ClusterKit HTTP address?", err)
	}
	return e, nil
}

func configOf(e ckhttp.Entrance) topology.Config {
	return topology.Config{ClusterName: e.Config.ClusterName, PartitionCount: e.Config.PartitionCount,
		ReplicationFactor: e.Config.ReplicationFactor}
}

// entrance asks one address for the way into its cluster. This node shows its
// certificate, and no token: it cannot know yet who answers. Where nodes have
// certificates, nobody else is believed. No redirect is followed: the address is
// the operator's, and no other is dialled.
func (b *base) entrance(ctx context.Context, addr string) (e ckhttp.Entrance, err error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	if host, port, err := net.SplitHostPort(addr); err == nil && host == "" {
		addr = net.JoinHostPort("127.0.0.1", port)
	}
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return b.network.DialContext(ctx, addr)
		},
		DisableKeepAlives: true,
	}
	scheme := "http://"
	if store := b.certs.Load(); store != nil {
		scheme, transport.TLSClientConfig = "https://", store.Client()
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, scheme+addr+"/entrance", nil)
	if err != nil {
		return e, err
	}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return e, fmt.Errorf("%w (is it the HTTPAddr of a member that runs, and have both certificates of one "+
			"authority, or none?)", err)
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	switch {
	case err != nil:
		return e, err
	case resp.StatusCode == http.StatusServiceUnavailable:
		return e, errNotAvailable
	case resp.StatusCode != http.StatusOK:
		return e, fmt.Errorf("GET /entrance answered %d: is this the HTTPAddr of a member?", resp.StatusCode)
	}
	if err := json.Unmarshal(body, &e); err != nil {
		return e, fmt.Errorf("GET /entrance: %w: is this the HTTPAddr of a member?", err)
	}
	if e.NodeID == "" {
		return e, errNotAvailable
	}
	e.GossipAddrs = slices.DeleteFunc(e.GossipAddrs, func(a string) bool {
		_, _, err := net.SplitHostPort(a)
		return err != nil || len(a) > maxSeed
	})
	return e, nil
}

// backOff pauses after so many failures in a row, and reports whether ctx still runs.
func backOff(ctx context.Context, failures int) bool {
	return wakeup.Sleep(ctx, wakeup.Backoff(failures, joinBackoffMin, joinBackoffMax))
}
