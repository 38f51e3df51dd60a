package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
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
	// otherHosts are the addresses to try next. It is empty unless --addr is the advertised address of a node,
	// because a load balancer or a tunnel suggests that those addresses mean something else here.
	otherHosts []string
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
			c.otherHosts = append(c.otherHosts, node.IP)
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
	if len(c.otherHosts) == 0 {
		return
	}
	hosts := append(slices.Clone(c.otherHosts), c.Addr.base.Host)
	c.Addr.base.Host = canonicalHost(hosts[0])
	c.otherHosts = hosts[1:]
}

// get is apiClient.get with retries.
func (c *batchClient) get(ctx context.Context, path string, query url.Values, result any) error {
	return c.retry(ctx, func() error { return c.apiClient.get(ctx, path, query, result) })
}

// post is apiClient.post with retries.
func (c *batchClient) post(ctx context.Context, path string, request, result any) error {
	return c.retry(ctx, func() error { return c.apiClient.post(ctx, path, request, result) })
}

// retry calls send until it succeeds, a node refuses the request, or the attempts are used up.
func (c *batchClient) retry(ctx context.Context, send func() error) error {
	var lastResponse error
	for attempt := 1; ; attempt++ {
		err := send()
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
		if attempt == maxBatchAttempts+len(c.otherHosts) {
			return err
		}
		c.switchNode()
		if !wakeup.Sleep(ctx, wakeup.Backoff(attempt, minBatchBackoff, maxBatchBackoff)) {
			return err
		}
	}
}
