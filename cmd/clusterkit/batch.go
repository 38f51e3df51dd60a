package main

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

const (
	// maxBatchAttempts is how often a batchClient sends one request.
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
type batchClient struct{ apiClient }

// pinCluster makes nodes of other clusters reject all later requests. It returns the cluster's ID.
func (c *batchClient) pinCluster(ctx context.Context) (string, error) {
	var document api.Document
	if err := c.get(ctx, "cluster", nil, &document); err != nil {
		return "", err
	}
	c.clusterID = document.Cluster.ID
	return c.clusterID, nil
}

// get is apiClient.get with retries.
func (c *batchClient) get(ctx context.Context, path string, query url.Values, result any) error {
	return retryRequest(ctx, func() error { return c.apiClient.get(ctx, path, query, result) })
}

// post is apiClient.post with retries.
func (c *batchClient) post(ctx context.Context, path string, request, result any) error {
	return retryRequest(ctx, func() error { return c.apiClient.post(ctx, path, request, result) })
}

// retryRequest calls send until it succeeds, a node refuses the request, or the attempts are used up.
func retryRequest(ctx context.Context, send func() error) error {
	for attempt := 1; ; attempt++ {
		err := send()
		apiErr, responded := errors.AsType[*apiError](err)
		refused := responded && !slices.Contains(temporaryErrorCodes, apiErr.Code)
		incompatible := errors.Is(err, version.ErrIncompatible)
		if err == nil || refused || incompatible || attempt == maxBatchAttempts {
			return err
		}
		if !wakeup.Sleep(ctx, wakeup.Backoff(attempt, minBatchBackoff, maxBatchBackoff)) {
			return err
		}
	}
}
