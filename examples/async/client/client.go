// Package client is the Go client of the async example. It sends each request to the key's primary only.
package client

import (
	"context"

	sdk "github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
)

// ErrNotFound means that the key does not exist.
var ErrNotFound = wire.ErrNotFound

// Client has Set, Get and Delete, their variants with a context, and Close. It is safe for concurrent use.
// An operation retries for up to ten seconds. A write that fails with the SDK's ErrUnknown may have been stored.
type Client = wire.Client

// NewClient returns a client, which the caller must close. Each seed is the HTTP_ADDR of a node.
// Nodes accept a certificate or a token from options, or a local process of their own OS user.
func NewClient(seeds []string, options ...sdk.Option) (*Client, error) {
	cluster, err := sdk.New(seeds, options...)
	if err != nil {
		return nil, err
	}
	return New(cluster), nil
}

// New is like NewClient, but takes ownership of an existing client of the SDK.
func New(cluster *sdk.Client) *Client { return wire.NewClient(cluster, send) }

func send(ctx context.Context, pool *wire.Pool, p *sdk.Partition, request *wire.Request) (wire.Response, error) {
	if p.Primary == nil {
		return wire.Response{}, wire.ErrNoPrimary
	}
	return pool.Call(ctx, p.Primary.ID, *request)
}
