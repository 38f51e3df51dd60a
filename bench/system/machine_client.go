package system

import (
	"context"
	"errors"
	"net/http"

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
	declare := func(ck *clusterkit.ClusterKit) http.Handler {
		statemachine.NewQuery(statemachine.New(ck, name, open, options...), "get",
			func(ctx context.Context, m M, key string, _ struct{}) (string, error) { return get(ctx, m, key) })
		return nil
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
		query, err := statemachine.DialQuery[struct{}, string](proposer, "get")
		if err != nil {
			return nil, errors.Join(err, connection.Close())
		}
		return newClient(MachineClient[C, R]{Proposer: proposer, connection: connection, get: query}), nil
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
	get        *statemachine.Query[struct{}, string]
}

// Get reads a key with a query.
func (c MachineClient[C, R]) Get(ctx context.Context, key string) (string, error) {
	return c.get.Ask(ctx, key, struct{}{})
}

// Close closes the connections of the Proposer.
func (c MachineClient[C, R]) Close() error { return c.connection.Close() }
