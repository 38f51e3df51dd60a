package system

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"

	tableserver "github.com/skshohagmiah/clusterkit/examples/tableserver/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

const tableServerProgram = "examples/tableserver"

// TableServer is examples/tableserver with its Go client.
var TableServer = example(
	cluster.System{Name: "tableserver", Durability: "3 disks", Linearizable: true}, tableServerProgram,
	func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
		client, err := tableserver.NewClient(seeds(c), clientOptions(c)...)
		return exampleClient{client, tableserver.ErrNotFound}, err
	})

// TableServerHTTP is examples/tableserver with an HTTPClient.
var TableServerHTTP = example(
	cluster.System{Name: "tableserver-http", Durability: "3 disks", Linearizable: true}, tableServerProgram,
	func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) { return HTTPClient(c.Nodes()), nil })

// contextClient holds the methods that the clients of all example stores share.
type contextClient interface {
	GetContext(ctx context.Context, key string) (string, error)
	SetContext(ctx context.Context, key, value string) error
	DeleteContext(ctx context.Context, key string) error
	Close() error
}

// exampleClient adapts the client of an example store to cluster.Client.
type exampleClient struct {
	contextClient
	errNotFound error
}

func (c exampleClient) Get(ctx context.Context, key string) (string, error) {
	value, err := c.GetContext(ctx, key)
	if errors.Is(err, c.errNotFound) {
		return "", nil
	}
	return value, err
}

func (c exampleClient) Set(ctx context.Context, key, value string) error {
	return markNotApplied(c.SetContext(ctx, key, value))
}

func (c exampleClient) Delete(ctx context.Context, key string) error {
	return markNotApplied(c.DeleteContext(ctx, key))
}

// HTTPClient sends each operation as one JSON request to a random one of its nodes. It does not retry.
type HTTPClient []*cluster.Node

// Get implements cluster.Client.
func (c HTTPClient) Get(ctx context.Context, key string) (string, error) {
	var pair struct{ Key, Value string }
	err := c.do(ctx, http.MethodGet, "/kv/get?key="+url.QueryEscape(key), nil, &pair)
	if response, ok := errors.AsType[*cluster.StatusError](err); ok && response.Status == http.StatusNotFound {
		return "", nil
	}
	if err == nil && pair.Key != key {
		return "", fmt.Errorf("the response for key %q names key %q", key, pair.Key)
	}
	return pair.Value, err
}

// Set implements cluster.Client.
func (c HTTPClient) Set(ctx context.Context, key, value string) error {
	return c.post(ctx, "/kv/set", map[string]string{"key": key, "value": value})
}

// Delete implements cluster.Client.
func (c HTTPClient) Delete(ctx context.Context, key string) error {
	return c.post(ctx, "/kv/delete", map[string]string{"key": key})
}

// Close does nothing, because the cluster owns the connections.
func (c HTTPClient) Close() error { return nil }

func (c HTTPClient) post(ctx context.Context, path string, body map[string]string) error {
	var response struct{ Status string }
	err := c.do(ctx, http.MethodPost, path, body, &response)
	switch {
	case wasRejected(err):
		return errors.Join(cluster.ErrNotApplied, err)
	case err == nil && response.Status != "ok":
		return fmt.Errorf("POST %s returned status %q", path, response.Status)
	}
	return err
}

func (c HTTPClient) do(ctx context.Context, method, path string, body, response any) error {
	node := c[rand.IntN(len(c))] //#nosec G404 -- load balancing
	return node.Do(ctx, method, cluster.KV, path, body, response)
}

// wasRejected reports whether a request was never sent, or the node says that it did not apply it.
func wasRejected(err error) bool {
	if response, ok := errors.AsType[*cluster.StatusError](err); ok {
		var body struct{ Error struct{ Code string } }
		_ = json.Unmarshal(response.Body, &body) // any other body leaves the outcome unknown
		return body.Error.Code == "unavailable" || body.Error.Code == "busy"
	}
	opErr, ok := errors.AsType[*net.OpError](err)
	return ok && opErr.Op == "dial"
}
