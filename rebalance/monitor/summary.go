package monitor

import (
	"context"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

const (
	// summaryReuse is the time after one request for the leader's summary in which a node sends no other.
	summaryReuse = time.Second
	// summaryWait is how long callers wait for another node. Operators ask for the status during outages, when the
	// leader may hang. The request continues for summaryTimeout, so the next caller gets a distant leader's response.
	summaryWait    = 200 * time.Millisecond
	summaryTimeout = 2 * time.Second
	// summaryMaxAge is how long a summary is shown if no later one arrives. It bridges an election.
	summaryMaxAge = 2 * load.SampleInterval
)

// summaryCache holds the leader's summary of the load. It asks for one only when a caller needs it, so a cluster that
// no client watches sends nothing. It is safe for concurrent use.
type summaryCache struct {
	fetch func(context.Context) (*load.Summary, error)
	// wanted tells Run that request is set.
	wanted chan struct{}

	mu         sync.Mutex
	request    *summaryRequest // nil unless one is in flight
	finishedAt time.Time       // the end of the last request
	summary    *load.Summary
	receivedAt time.Time
}

// summaryRequest is one call of summaryCache.fetch, which all callers share.
type summaryRequest struct {
	done      chan struct{}
	startedAt time.Time
}

func newSummaryCache(fetch func(context.Context) (*load.Summary, error)) *summaryCache {
	return &summaryCache{fetch: fetch, wanted: make(chan struct{}, 1)}
}

// Get returns a recent summary, or nil if there is none. It waits for a request until that has taken maxWait.
func (c *summaryCache) Get(ctx context.Context, maxWait time.Duration) *load.Summary {
	if request := c.refresh(); request != nil {
		ctx, cancel := context.WithDeadline(ctx, request.startedAt.Add(maxWait))
		defer cancel()
		wakeup.Wait(ctx, request.done)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.receivedAt) > summaryMaxAge {
		return nil
	}
	return c.summary
}

// refresh starts a request if one is due. It returns the request in flight, or nil.
func (c *summaryCache) refresh() *summaryRequest {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.request == nil && time.Since(c.finishedAt) >= summaryReuse {
		c.request = &summaryRequest{done: make(chan struct{}), startedAt: time.Now()}
		wakeup.Signal(c.wanted)
	}
	return c.request
}

// Run sends the requests until ctx is done.
func (c *summaryCache) Run(ctx context.Context) error {
	for wakeup.Wait(ctx, c.wanted) {
		fetchCtx, cancel := context.WithTimeout(ctx, summaryTimeout)
		summary, err := c.fetch(fetchCtx)
		cancel()

		c.mu.Lock()
		c.finishedAt = time.Now()
		if err == nil { // The status already shows a leader that is missing.
			c.summary, c.receivedAt = summary, c.finishedAt
		}
		close(c.request.done)
		c.request = nil
		c.mu.Unlock()
	}
	return nil
}
