package adminclient

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

const (
	// maxBatchAttempts is how often a Batch sends one request, plus once for each other node.
	maxBatchAttempts = 6
	// ImportTimeout limits the import of one chunk, which can write to thousands of partitions. An attempt that
	// times out has to start over. The node gives up much sooner if the import makes no progress.
	ImportTimeout = 5 * time.Minute
	// minBatchBackoff and maxBatchBackoff bound the pause between two attempts.
	minBatchBackoff = 50 * time.Millisecond
	maxBatchBackoff = time.Second
)

// Batch is the client of a command that sends many idempotent requests. Behind a load balancer, each may reach
// another node. The client retries a request if its node fails, and keeps all requests within one cluster.
type Batch struct {
	Client
	// OtherAddrs are the addresses to try next. It is empty unless --addr is the advertised address of a node,
	// because a load balancer or a tunnel suggests that those addresses mean something else here.
	OtherAddrs []Address
}

// PinCluster makes nodes of other clusters reject all later requests. It returns the cluster's ID.
func (c *Batch) PinCluster(ctx context.Context) (string, error) {
	var document api.Document
	if err := c.Get(ctx, "cluster", nil, &document); err != nil {
		return "", err
	}
	c.ClusterID = document.Cluster.ID
	if slices.ContainsFunc(document.Cluster.Nodes, c.Addr.IsAdvertisedBy) {
		for _, node := range slices.DeleteFunc(document.Cluster.Nodes, c.Addr.IsAdvertisedBy) {
			base := *c.Addr.Base
			base.Host = CanonicalHost(node.IP)
			other := Address{Base: &base, IsSchemeOmitted: c.Addr.IsSchemeOmitted, isDiscovered: true}
			c.OtherAddrs = append(c.OtherAddrs, other)
		}
	}
	return c.ClusterID, nil
}

// SwitchNode sends the later requests to the next node, if there is one.
func (c *Batch) SwitchNode() {
	addrs := append(slices.Clone(c.OtherAddrs), c.Addr)
	c.Addr, c.OtherAddrs = addrs[0], addrs[1:]
}

// Get is Client.Get with retries.
func (c *Batch) Get(ctx context.Context, path string, query url.Values, result any) error {
	return c.Retry(ctx, func(ctx context.Context) error { return c.Client.Get(ctx, path, query, result) })
}

// Post is Client.Post with retries.
func (c *Batch) Post(ctx context.Context, path string, request, result any) error {
	return c.Retry(ctx, func(ctx context.Context) error { return c.Client.Post(ctx, path, request, result) })
}

// Retry calls send until it succeeds, a node refuses the request, the attempts are used up, or the cluster has an
// outage that outlasts a failover.
func (c *Batch) Retry(ctx context.Context, send func(context.Context) error) error {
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

// tryEachNode makes the attempts of Retry.
func (c *Batch) tryEachNode(ctx context.Context, send func(context.Context) error) error {
	var lastResponse error
	for attempt := 1; ; attempt++ {
		err := send(ctx)
		apiErr, responded := errors.AsType[*Error](err)
		refused := responded && !apiErr.IsTemporary()
		incompatible := errors.Is(err, version.ErrIncompatible)
		if err == nil || refused || incompatible {
			return err
		}
		if responded {
			lastResponse = err
		} else if lastResponse != nil { // A survivor knows why the cluster fails, and a dead node does not.
			err = fmt.Errorf("%w; then: %v", lastResponse, err)
		}
		if attempt == maxBatchAttempts+len(c.OtherAddrs) {
			return err
		}
		c.SwitchNode()
		if !wakeup.Sleep(ctx, wakeup.Backoff(attempt, minBatchBackoff, maxBatchBackoff)) {
			return err
		}
	}
}
