package system

import (
	"context"
	"errors"
	"net/http"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

const lockTableName = "locks"

// TableLocks is TableNoUring with a table of locks. After "POST /NAME" on its KV port, a node holds that lock
// until it exits.
var TableLocks = withEnv(embedded(cluster.System{
	Name:         "table-locks",
	Durability:   "3 disks",
	Linearizable: true,
	Serve:        func(ctx context.Context) error { return serve(ctx, clusterkit.Options{}, declareLocks) },
}, dialTable), "CLUSTERKIT_IO_URING", "off")

func declareLocks(ck *clusterkit.ClusterKit) http.Handler {
	replica.New[string](ck, tableName, replica.Options{})
	locks := lock.New(ck, lockTableName)
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{name}", func(w http.ResponseWriter, r *http.Request) {
		if _, err := locks.Lock(r.Context(), r.PathValue("name")); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	})
	return mux
}

// LockClient is a client of TableLocks with its own connections.
type LockClient struct {
	connection *client.Client
	locks      *lock.Table
}

// DialLocks returns a client, which the caller must close.
func DialLocks(c *cluster.Cluster) (*LockClient, error) {
	connection, err := client.New(seeds(c), clientOptions(c)...)
	if err != nil {
		return nil, err
	}
	locks, err := lock.Dial(connection, lockTableName)
	if err != nil {
		return nil, errors.Join(err, connection.Close())
	}
	return &LockClient{connection, locks}, nil
}

// Lock waits for a lock with the default TTL, and returns the function that releases it.
func (c *LockClient) Lock(ctx context.Context, name string) (unlock func(context.Context) error, err error) {
	held, err := c.locks.Lock(ctx, name)
	if err != nil {
		return nil, err
	}
	return held.Unlock, nil
}

// Close closes the connections.
func (c *LockClient) Close() error { return c.connection.Close() }
