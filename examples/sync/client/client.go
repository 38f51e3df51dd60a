// Package client is the Go client of the sync example. It runs the ABD quorum protocol itself
// and talks directly to the replicas of each key.
//
//	c, err := client.NewClient([]string{"127.0.0.1:8080"})
//	defer c.Close()
//	err = c.Set("user:1", "Ada")
//	value, err := c.Get("user:1")
package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	sdk "github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/examples/internal/kvapi"
	"github.com/skshohagmiah/clusterkit/examples/sync/internal/register"
)

// defaultTimeout limits the operations that take no context.
const defaultTimeout = 10 * time.Second

// Errors that a Client returns. Test for them with errors.Is.
var (
	// ErrNotFound means that the key does not exist.
	ErrNotFound = errors.New("client: key not found")
	// ErrUnavailable means that no quorum of the key's replicas responded. The operation had no
	// effect.
	ErrUnavailable = kvapi.ErrUnavailable
	// ErrUnknown means that the write may have taken effect, or may do so later. A retry is a
	// separate write, which is safe if no other client writes the key.
	ErrUnknown = kvapi.ErrUnknown
	// ErrClosed means that the client was closed.
	ErrClosed = sdk.ErrClosed
)

// Client reads and writes keys. It is safe for concurrent use.
type Client struct {
	topology    *sdk.Client
	peers       *register.Peers
	coordinator *register.Coordinator
	configs     *configCache
}

// NewClient returns a client for a cluster. Each seed is the host:port of a node's cluster API
// (HTTP_ADDR). NewClient does not wait for a connection; the first operation does. Pass
// credentials in opts. Nodes accept a client certificate, the token, or a local process that runs
// as the node's OS user.
func NewClient(seeds []string, opts ...sdk.Option) (*Client, error) {
	topology, err := sdk.New(seeds, append(opts, sdk.WithService(register.StoreService))...)
	if err != nil {
		return nil, err
	}
	c := &Client{topology: topology, peers: register.NewPeers(topology.DialStream)}
	c.configs = &configCache{client: c, byPartition: make(map[int]register.Config)}
	c.coordinator = register.NewCoordinator(c.configs, c.peers)
	return c, nil
}

// Close closes all connections and waits for the client's goroutines. Operations in flight fail.
func (c *Client) Close() error {
	err := c.topology.Close()
	c.peers.Close()
	return err
}

// Set stores a value. It returns nil when the value is durable on a quorum of the key's replicas.
// After ten seconds it returns ErrUnavailable or ErrUnknown.
func (c *Client) Set(key, value string) error {
	ctx, cancel := context.WithTimeout(context.Background(), defaultTimeout)
	defer cancel()
	return c.SetContext(ctx, key, value)
}

// Get returns the value of a key, or ErrNotFound. The read is linearizable. After ten seconds it
// returns ErrUnavailable.
func (c *Client) Get(key string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), defaultTimeout)
	defer cancel()
	return c.GetContext(ctx, key)
}

// Delete removes a key. Deleting a missing key is not an error. Otherwise it behaves like Set.
func (c *Client) Delete(key string) error {
	ctx, cancel := context.WithTimeout(context.Background(), defaultTimeout)
	defer cancel()
	return c.DeleteContext(ctx, key)
}

// SetContext is like Set, but retries until ctx is done.
func (c *Client) SetContext(ctx context.Context, key, value string) error {
	return c.write(ctx, key, []byte(value), false)
}

// DeleteContext is like Delete, but retries until ctx is done.
func (c *Client) DeleteContext(ctx context.Context, key string) error {
	return c.write(ctx, key, nil, true)
}

func (c *Client) write(ctx context.Context, key string, value []byte, deleted bool) error {
	partition, err := c.partition(ctx, key)
	if err != nil {
		return err
	}
	return c.explain(c.coordinator.Write(ctx, partition, key, value, deleted))
}

// explain adds sdk.ErrClusterChanged to the error of an operation if the cluster has been redeployed.
func (c *Client) explain(err error) error {
	if changed := c.topology.Err(); err != nil && changed != nil {
		return fmt.Errorf("%w: %w", err, changed)
	}
	return err
}

// GetContext is like Get, but retries until ctx is done.
func (c *Client) GetContext(ctx context.Context, key string) (string, error) {
	return c.get(ctx, key, c.coordinator.Read)
}

func (c *Client) get(
	ctx context.Context, key string, read func(context.Context, int, string) ([]byte, bool, error),
) (string, error) {
	partition, err := c.partition(ctx, key)
	if err != nil {
		return "", err
	}
	value, found, err := read(ctx, partition, key)
	switch {
	case err != nil:
		return "", c.explain(err)
	case !found:
		return "", fmt.Errorf("%w: %.80q", ErrNotFound, key)
	}
	return string(value), nil
}

// GetAny is like GetContext, but reads from a single replica. It may return a stale value.
func (c *Client) GetAny(ctx context.Context, key string) (string, error) {
	return c.get(ctx, key, c.coordinator.ReadOne)
}

// partition returns the index of a key's partition. It waits for the first topology if necessary.
func (c *Client) partition(ctx context.Context, key string) (int, error) {
	m := c.topology.Routes()
	if m == nil || c.topology.Err() != nil {
		var err error
		if m, err = c.topology.Ready(ctx); err != nil {
			return 0, fmt.Errorf("%w: %w", ErrUnavailable, err)
		}
	}
	return m.Locate(key).Index, nil
}

// configCache holds the newest Config that the client has seen for each partition.
type configCache struct {
	client   *Client
	nextNode atomic.Uint64

	mu          sync.RWMutex
	byPartition map[int]register.Config
}

// Config implements register.ConfigCache.
func (cc *configCache) Config(partition int) register.Config {
	cc.mu.RLock()
	defer cc.mu.RUnlock()
	return cc.byPartition[partition]
}

// Learn implements register.ConfigCache.
func (cc *configCache) Learn(partition int, c register.Config) {
	cc.mu.Lock()
	defer cc.mu.Unlock()
	if c.Number > cc.byPartition[partition].Number {
		cc.byPartition[partition] = c
	}
}

// Refresh fetches the Config from the first node that responds. Each call starts at a different
// node, because the previous one may have been stale.
func (cc *configCache) Refresh(ctx context.Context, partition int) {
	m := cc.client.topology.Routes()
	if m == nil || len(m.Nodes) == 0 {
		return
	}
	cc.client.topology.Refresh()
	for range m.Nodes {
		n := m.Nodes[cc.nextNode.Add(1)%uint64(len(m.Nodes))]
		if !n.Active {
			continue
		}
		member := register.Member{Node: n.ID, Store: n.Addr}
		if c, err := register.FetchConfig(ctx, cc.client.peers, member, partition); err == nil {
			cc.Learn(partition, c)
			return
		}
	}
}
