// Package client is a Go client for the async example. It queues writes and sends them in batches.
// Reads can use any in-sync replica.
//
//	c, err := client.NewClient([]string{"127.0.0.1:8080"})
//	defer c.Close()
//	err = c.Set("user:1", "Ada")  // queues the write
//	err = c.Flush()               // returns nil if all earlier writes are acknowledged
//	value, err := c.Get("user:1") // sees this client's earlier writes
//
// With WithLinger(0), each write is a separate request and returns when it is acknowledged.
package client

import (
	"context"
	"errors"
	"fmt"

	sdk "github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica"
)

// Errors returned by a Client.
var (
	// ErrNotFound means that the key does not exist.
	ErrNotFound = replica.ErrNotFound
	// ErrUnavailable means that no primary responded and nothing was changed.
	ErrUnavailable = replica.ErrUnavailable
	// ErrUnknown means that the write may or may not have been applied. A retry is a new
	// write, which is safe only if no other client writes the key.
	ErrUnknown = replica.ErrUnknown
	// ErrClosed means that the client is closed.
	ErrClosed = sdk.ErrClosed
)

// Client reads and writes keys in a cluster. It is safe for concurrent use.
type Client struct {
	options options
	cluster *sdk.Client
	table   *replica.Table[string]
	queue   *queue
}

// NewClient returns a client for the cluster of the seeds. A seed is the HTTP_ADDR (host:port) of
// any node. NewClient does not wait for a connection; the first operation does.
func NewClient(seeds []string, opts ...Option) (*Client, error) {
	o := defaults()
	for _, opt := range opts {
		opt(&o)
	}
	if err := o.validate(); err != nil {
		return nil, err
	}
	cluster, err := sdk.New(seeds, o.cluster...)
	if err != nil {
		return nil, err
	}
	table, err := replica.Dial[string](cluster, "kv", replica.Options{Timeout: o.timeout})
	if err != nil {
		return nil, errors.Join(err, cluster.Close())
	}
	return &Client{options: o, cluster: cluster, table: table, queue: &queue{table: table, linger: o.linger}}, nil
}

// Close rejects new writes, flushes the queued ones and closes the connections.
func (c *Client) Close() error {
	c.queue.close()
	return errors.Join(c.Flush(), c.cluster.Close())
}

// Set stores a value. By default it returns when the write is queued, and blocks only while the queue
// is full. Writes to one key are applied in call order, and Flush and Close report their errors.
// With WithLinger(0), Set returns when the write is acknowledged.
func (c *Client) Set(key, value string) error { return c.SetContext(context.Background(), key, value) }

// Get returns the value of a key. It first waits for this client's queued writes to the key.
// It can return ErrNotFound or ErrUnavailable.
func (c *Client) Get(key string) (string, error) { return c.GetContext(context.Background(), key) }

// Delete removes a key. It is queued like Set. Deleting a key that does not exist is not an error.
func (c *Client) Delete(key string) error { return c.DeleteContext(context.Background(), key) }

// Flush waits until all earlier writes are acknowledged or have failed. It returns an error if a
// queued write has failed since the last Flush.
func (c *Client) Flush() error { return c.FlushContext(context.Background()) }

// SetContext is like Set, but returns when ctx is done.
func (c *Client) SetContext(ctx context.Context, key, value string) error {
	if err := checkSizes(key, value); err != nil {
		return err
	}
	if c.options.linger == 0 {
		return c.table.Set(ctx, key, value)
	}
	return c.queue.add(ctx, key, write{value: value})
}

// DeleteContext is like Delete, but returns when ctx is done.
func (c *Client) DeleteContext(ctx context.Context, key string) error {
	if err := checkSizes(key, ""); err != nil {
		return err
	}
	if c.options.linger == 0 {
		return c.table.Delete(ctx, key)
	}
	return c.queue.add(ctx, key, write{delete: true})
}

// GetContext is like Get, but returns when ctx is done.
func (c *Client) GetContext(ctx context.Context, key string) (string, error) {
	if err := c.queue.waitForKey(ctx, key); err != nil {
		return "", fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	if c.options.maxLag > 0 {
		return c.table.GetStale(ctx, key, c.options.maxLag)
	}
	return c.table.Get(ctx, key)
}

// FlushContext is like Flush, but returns ErrUnknown when ctx is done.
func (c *Client) FlushContext(ctx context.Context) error { return c.queue.flush(ctx) }

// checkSizes rejects a write before it is queued.
func checkSizes(key, value string) error {
	if key == "" || len(key) > replica.MaxKeyBytes {
		return fmt.Errorf("client: the key has %d bytes: use 1 to %d", len(key), replica.MaxKeyBytes)
	}
	if len(value) > replica.MaxValueBytes {
		return fmt.Errorf("client: the value has %d bytes: use at most %d", len(value), replica.MaxValueBytes)
	}
	return nil
}
