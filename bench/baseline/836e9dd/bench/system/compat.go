package system

import (
	"context"
	"errors"
	"iter"

	"github.com/skshohagmiah/clusterkit/client"
)

func withInsecureToken() client.Option { return client.WithTokenInClear() }

func withForwarding() (client.Option, error) { return nil, errors.ErrUnsupported }

func closeClient(c *client.Client) error {
	c.Close()
	return nil
}

func (c tableClient) Get(ctx context.Context, key string) (string, error) {
	return c.table.Get(ctx, key)
}

// Delete sets the zero value, which removes a key in this commit.
func (c tableClient) Delete(ctx context.Context, key string) error { return c.Set(ctx, key, "") }

func (c tableClient) Watch(ctx context.Context, key string) iter.Seq2[string, error] {
	return c.table.Watch(ctx, key)
}
