package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

const (
	// maxBatchAttempts is how often a batchClient sends one request, plus once for each other node.
	maxBatchAttempts = 6
	// importTimeout limits the import of one chunk, which can write to thousands of partitions. An attempt that
	// times out has to start over. The node gives up much sooner if the import makes no progress.
	importTimeout = 5 * time.Minute
	// minBatchBackoff and maxBatchBackoff bound the pause between two attempts.
	minBatchBackoff = 50 * time.Millisecond
	maxBatchBackoff = time.Second
)

// temporaryErrorCodes are the codes of the API errors that another node, or a later attempt, may not return.
var temporaryErrorCodes = []string{"not_ready", "no_leader", "unknown", "too_many_streams", "overloaded"}

// batchClient is the client of a command that sends many idempotent requests. Behind a load balancer, each may reach
// another node. The client retries a request if its node fails, and keeps all requests within one cluster.
type batchClient struct {
	apiClient
	// otherAddrs are the addresses to try next. It is empty unless --addr is the advertised address of a node,
	// because a load balancer or a tunnel suggests that those addresses mean something else here.
	otherAddrs []address
}

// pinCluster makes nodes of other clusters reject all later requests. It returns the cluster's ID.
func (c *batchClient) pinCluster(ctx context.Context) (string, error) {
	var document api.Document
	if err := c.get(ctx, "cluster", nil, &document); err != nil {
		return "", err
	}
	c.clusterID = document.Cluster.ID
	if slices.ContainsFunc(document.Cluster.Nodes, c.Addr.isAdvertisedBy) {
		for _, node := range slices.DeleteFunc(document.Cluster.Nodes, c.Addr.isAdvertisedBy) {
			base := *c.Addr.base
			base.Host = canonicalHost(node.IP)
			other := address{base: &base, schemeOmitted: c.Addr.schemeOmitted, isDiscovered: true}
			c.otherAddrs = append(c.otherAddrs, other)
		}
	}
	return c.clusterID, nil
}

// isAdvertisedBy reports whether a is the node's address in the topology.
func (a *address) isAdvertisedBy(node api.NodeDocument) bool {
	return canonicalHost(node.IP) == canonicalHost(a.base.Host)
}

// canonicalHost returns the same text for the common spellings of a loopback address.
func canonicalHost(host string) string {
	if port, ok := strings.CutPrefix(strings.TrimPrefix(host, "localhost"), ":"); ok {
		return "127.0.0.1:" + port
	}
	return host
}

// switchNode sends the later requests to the next node, if there is one.
func (c *batchClient) switchNode() {
	addrs := append(slices.Clone(c.otherAddrs), c.Addr)
	c.Addr, c.otherAddrs = addrs[0], addrs[1:]
}

// get is apiClient.get with retries.
func (c *batchClient) get(ctx context.Context, path string, query url.Values, result any) error {
	return c.retry(ctx, func(ctx context.Context) error { return c.apiClient.get(ctx, path, query, result) })
}

// post is apiClient.post with retries.
func (c *batchClient) post(ctx context.Context, path string, request, result any) error {
	return c.retry(ctx, func(ctx context.Context) error { return c.apiClient.post(ctx, path, request, result) })
}

// retry calls send until it succeeds, a node refuses the request, the attempts are used up, or the cluster has an
// outage that outlasts a failover.
func (c *batchClient) retry(ctx context.Context, send func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	watcher := *c // The attempts change c.
	var outage error
	var watching sync.WaitGroup
	watching.Go(func() {
		outage = watcher.awaitOutage(ctx)
		cancel()
	})
	err := c.tryEachNode(ctx, send)
	cancel()
	watching.Wait()
	if err != nil && outage != nil {
		return outage
	}
	return err
}

// tryEachNode makes the attempts of retry.
func (c *batchClient) tryEachNode(ctx context.Context, send func(context.Context) error) error {
	var lastResponse error
	for attempt := 1; ; attempt++ {
		err := send(ctx)
		apiErr, responded := errors.AsType[*apiError](err)
		refused := responded && !slices.Contains(temporaryErrorCodes, apiErr.Code)
		incompatible := errors.Is(err, version.ErrIncompatible)
		if err == nil || refused || incompatible {
			return err
		}
		if responded {
			lastResponse = err
		} else if lastResponse != nil { // A survivor knows why the cluster fails, and a dead node does not.
			err = fmt.Errorf("%w; then: %v", lastResponse, err)
		}
		if attempt == maxBatchAttempts+len(c.otherAddrs) {
			return err
		}
		c.switchNode()
		if !wakeup.Sleep(ctx, wakeup.Backoff(attempt, minBatchBackoff, maxBatchBackoff)) {
			return err
		}
	}
}
