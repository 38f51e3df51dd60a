// Package client is a Go client for the tableserver example. It sends each request directly to
// the key's primary. It keeps one stream per node and batches concurrent requests on it.
// The HTTP API of any node offers the same operations, but is slower.
//
//	c, err := client.NewClient([]string{"127.0.0.1:8080"})
//	defer c.Close()
//	err = c.Set("user:1", "Ada")
//	value, err := c.Get("user:1")
package client

import (
	"context"
	"errors"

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
	cluster *sdk.Client
	table   *replica.Table[string]
}

// NewClient returns a client for the cluster of the seeds. A seed is the HTTP_ADDR (host:port) of
// any node. NewClient does not wait for a connection; the first operation does.
// The options supply credentials. A node accepts a client certificate, the auth token, or a
// local client that runs as the same OS user.
func NewClient(seeds []string, opts ...sdk.Option) (*Client, error) {
	c, err := sdk.New(seeds, opts...)
	if err != nil {
		return nil, err
	}
	table, err := replica.Dial[string](c, "kv", replica.Options{})
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return &Client{cluster: c, table: table}, nil
}

// Close fails the operations in flight and waits for the client's goroutines to exit.
func (c *Client) Close() error {
	return c.cluster.Close()
}

// Set stores a value. It returns nil when every in-sync replica has the value on disk.
// Like Get and Delete, it retries for up to 10 seconds.
func (c *Client) Set(key, value string) error { return c.SetContext(context.Background(), key, value) }

// Get returns the value of a key. It can return ErrNotFound or ErrUnavailable.
func (c *Client) Get(key string) (string, error) { return c.GetContext(context.Background(), key) }

// Delete removes a key. Deleting a key that does not exist is not an error.
func (c *Client) Delete(key string) error { return c.DeleteContext(context.Background(), key) }

// SetContext is like Set, but uses the deadline of ctx if it has one.
func (c *Client) SetContext(ctx context.Context, key, value string) error {
	return c.table.Set(ctx, key, value)
}

// GetContext is like Get, but uses the deadline of ctx if it has one.
func (c *Client) GetContext(ctx context.Context, key string) (string, error) {
	return c.table.Get(ctx, key)
}

// DeleteContext is like Delete, but uses the deadline of ctx if it has one.
func (c *Client) DeleteContext(ctx context.Context, key string) error {
	return c.table.Delete(ctx, key)
}
