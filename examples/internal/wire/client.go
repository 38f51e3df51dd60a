package wire

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	sdk "github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// retryTimeout limits an operation, including its retries during a failover.
	retryTimeout = 10 * time.Second
	// The pause between two attempts doubles from minPause to maxPause.
	minPause = 2 * time.Millisecond
	maxPause = 100 * time.Millisecond
)

var (
	// ErrNotFound means that the key does not exist.
	ErrNotFound = errors.New("the key does not exist")
	// ErrNoPrimary means that a request was not sent, because the partition has no primary.
	ErrNoPrimary = fmt.Errorf("%w: the partition has no primary: try again", topology.ErrUnavailable)
)

// Attempt tries a Get or a Put once. If it has sent nothing, its error matches ErrUnavailable.
// The next attempt sees its changes to the request.
type Attempt func(context.Context, *Request) (Response, error)

// Retry repeats an attempt for up to ten seconds. The error matches ErrUnknown if a write may have been stored,
// and otherwise ErrUnavailable.
func Retry(ctx context.Context, request Request, attempt Attempt) (Record, error) {
	ctx, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	outcome := topology.ErrUnavailable
	for pause := minPause; ; pause = min(2*pause, maxPause) {
		response, err := attempt(ctx, &request)
		if err == nil || errors.Is(err, sdk.ErrDenied) || errors.Is(err, sdk.ErrClosed) {
			return response.Record, err
		}
		if request.Op == Put && !errors.Is(err, topology.ErrUnavailable) {
			outcome = topology.ErrUnknown
		}
		// A silent primary may still run the write later. Without a version, that would undo the caller's next write.
		mayRunLate := request.Op == Put && request.Record.Version == 0 && errors.Is(err, os.ErrDeadlineExceeded)
		if mayRunLate || !Sleep(ctx, pause) {
			return Record{}, fmt.Errorf("%w: the last attempt failed: %v", outcome, err)
		}
	}
}

// Sleep waits for d. It returns false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// SendFunc is an Attempt of a client. It chooses the receivers among the nodes of the key's partition.
type SendFunc func(context.Context, *Pool, *sdk.Partition, *Request) (Response, error)

// Client reads and writes keys from outside the cluster. It is safe for concurrent use.
// Each operation retries for up to ten seconds, and has the errors of [Retry].
type Client struct {
	cluster *sdk.Client
	pool    *Pool
	send    SendFunc
	cancel  context.CancelFunc
}

// NewClient returns a client that owns cluster.
func NewClient(cluster *sdk.Client, send SendFunc) *Client {
	ctx, cancel := context.WithCancel(context.Background())
	return &Client{cluster: cluster, pool: NewPool(ctx, cluster.DialStream), send: send, cancel: cancel}
}

func (c *Client) attempt(ctx context.Context, request *Request) (Response, error) {
	if c.pool.ctx.Err() != nil {
		return Response{}, sdk.ErrClosed
	}
	routes, err := c.cluster.Ready(ctx) // The SDK keeps the routes current in the background.
	if err != nil {
		return Response{}, fmt.Errorf("%w: %w", topology.ErrUnavailable, err)
	}
	partition := routes.Locate(request.Record.Key)
	request.Partition, request.Topology = partition.ID, routes.Version
	response, err := c.send(ctx, c.pool, partition, request)
	if err != nil {
		c.cluster.Refresh()
	}
	return response, err
}

// Set stores a value.
func (c *Client) Set(key, value string) error { return c.SetContext(context.Background(), key, value) }

// Get returns the value of a key, or ErrNotFound.
func (c *Client) Get(key string) (string, error) { return c.GetContext(context.Background(), key) }

// Delete removes a key, which need not exist.
func (c *Client) Delete(key string) error { return c.DeleteContext(context.Background(), key) }

// SetContext is like Set, but also ends with ctx.
func (c *Client) SetContext(ctx context.Context, key, value string) error {
	_, err := Retry(ctx, Request{Op: Put, Record: Record{Key: key, Value: value, Exists: true}}, c.attempt)
	return err
}

// GetContext is like Get, but also ends with ctx.
func (c *Client) GetContext(ctx context.Context, key string) (string, error) {
	record, err := Retry(ctx, Request{Op: Get, Record: Record{Key: key}}, c.attempt)
	if err == nil && !record.Exists {
		return "", ErrNotFound
	}
	return record.Value, err
}

// DeleteContext is like Delete, but also ends with ctx.
func (c *Client) DeleteContext(ctx context.Context, key string) error {
	_, err := Retry(ctx, Request{Op: Put, Record: Record{Key: key}}, c.attempt)
	return err
}

// Close closes the connections. Operations in flight fail, and their writes may or may not be stored.
func (c *Client) Close() error {
	c.cancel()
	return c.cluster.Close()
}
