package system

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// OfMachine returns a system whose nodes run a state machine with the options.
// get reads a key for cluster.Client.Get. newClient adds the writes, which differ between machines.
func OfMachine[M statemachine.Machine[C, R], C, R any](
	name string,
	open func(dir string) (M, error),
	get func(ctx context.Context, machine M, key string) (string, error),
	newClient func(MachineClient[C, R]) cluster.Client,
	options ...statemachine.Option,
) cluster.System {
	keyOf := func(r *http.Request) string { return r.URL.Query().Get("key") }
	declare := func(ck *clusterkit.ClusterKit) http.Handler {
		machines := statemachine.New(ck, name, open, options...)
		return ck.Route(name, keyOf, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var value string
			err := machines.Read(r.Context(), keyOf(r), func(machine M) (err error) {
				value, err = get(r.Context(), machine, keyOf(r))
				return err
			})
			if err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
			_, _ = io.WriteString(w, value) // The client reports a broken connection.
		}), clusterkit.WithHashTags())
	}
	dial := func(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
		connection, err := client.New(seeds(c), clientOptions(c)...)
		if err != nil {
			return nil, err
		}
		proposer, err := statemachine.Dial[C, R](connection, name)
		if err != nil {
			return nil, errors.Join(err, connection.Close())
		}
		return newClient(MachineClient[C, R]{Proposer: proposer, connection: connection, cluster: c}), nil
	}
	return embedded(cluster.System{
		Name: name, Durability: "3 disks", Linearizable: true,
		Serve: func(ctx context.Context) error { return serve(ctx, clusterkit.Options{}, declare) },
	}, dial)
}

// MachineClient is the part of a cluster.Client that all state machines share. It is safe for concurrent use.
type MachineClient[C, R any] struct {
	*statemachine.Proposer[C, R]
	connection *client.Client
	cluster    *cluster.Cluster
}

// Get reads a key over HTTP through any running node, which routes the request to the key's owner.
func (c MachineClient[C, R]) Get(ctx context.Context, key string) (string, error) {
	nodes := c.cluster.Running()
	if len(nodes) == 0 {
		return "", fmt.Errorf("read %s: %w", key, cluster.ErrNotRunning)
	}
	var value []byte
	n := nodes[rand.IntN(len(nodes))] //#nosec G404 -- it only spreads the load
	err := n.Do(ctx, http.MethodGet, cluster.KV, "/?key="+url.QueryEscape(key), nil, &value)
	return string(value), err
}

// Close closes the connections of the Proposer.
func (c MachineClient[C, R]) Close() error { return c.connection.Close() }
