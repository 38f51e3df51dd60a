package system

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/replica"
)

// TableName is the name of the table of strings that the table systems have.
const TableName = "bench"

// These systems store keys in a replica.Table, and use replica.Dial as their client.
var (
	// Table has the default options.
	Table = tableSystem("table", "3 disks", clusterkit.Options{}, dialTable)
	// TableForwarded is like Table, but its client connects only to the first node, which forwards for it.
	TableForwarded = tableSystem("table-forwarded", "3 disks", clusterkit.Options{}, dialForwarded)
	// TableVolatile keeps the table in memory.
	TableVolatile = tableSystem("table-volatile", "memory of 3 nodes",
		clusterkit.Options{Storage: clusterkit.StorageVolatile}, dialTable)
	// TableLease50ms and TableLease20ms are like Table, but fail over sooner from a node that hangs or is lost.
	TableLease50ms = tableWithLease(50 * time.Millisecond)
	TableLease20ms = tableWithLease(20 * time.Millisecond)
	// TableCertificates and TableSecret are like Table, but use TLS: with certificate files, and with a secret.
	TableCertificates = secureTable("table-certificates", false)
	TableSecret       = secureTable("table-secret", true)
)

// TableStale is like Table, but its client reads with GetStale. It shows that the linearizability check can fail.
var TableStale = embedded(cluster.System{Name: "table-stale", Durability: Table.Durability, Serve: Table.Serve},
	func(ctx context.Context, c *cluster.Cluster) (cluster.Client, error) {
		dialed, err := dialTable(ctx, c)
		if err != nil {
			return nil, err
		}
		return staleReader{dialed, dialed.(tableClient).table}, nil
	})

// staleReader reads any replica. It hides the optional features of its client, whose checks need current values.
type staleReader struct {
	cluster.Client
	table *replica.Table[string]
}

func (r staleReader) Get(ctx context.Context, key string) (string, error) {
	value, err := r.table.GetStale(ctx, key, time.Minute)
	if errors.Is(err, replica.ErrNotFound) {
		return "", nil
	}
	return value, err
}

func tableWithLease(lease time.Duration) cluster.System {
	options := clusterkit.Options{Failover: clusterkit.Failover{MinLease: lease}}
	return tableSystem("table-lease-"+lease.String(), "3 disks", options, dialTable)
}

func secureTable(name string, hasSecret bool) cluster.System {
	system := tableSystem(name, "3 disks", clusterkit.Options{}, dialTable)
	system.Programs = append(system.Programs, cluster.CLIProgram)
	startSystem := system.Start
	system.Start = func(ctx context.Context, spec cluster.Spec) (cluster.Deployment, error) {
		spec.TLS, spec.Secret = !hasSecret, hasSecret
		return startSystem(ctx, spec)
	}
	return system
}

// OfTables returns a system like Table, whose nodes also call declare before they start. They serve its handler on
// their KV port.
func OfTables(name string, declare func(*clusterkit.ClusterKit, *replica.Table[string]) http.Handler) cluster.System {
	return tableSystemWith(name, Table.Durability, clusterkit.Options{}, dialTable, declare)
}

// Connection returns the connection of a client of Table or OfTables, which can dial further tables.
func Connection(c cluster.Client) *client.Client { return c.(tableClient).connection }

func tableSystem(name, durability string, options clusterkit.Options, dial dialFunc) cluster.System {
	return tableSystemWith(name, durability, options, dial, timingHandler)
}

// timingHandler serves the requests that time calls inside a node.
func timingHandler(ck *clusterkit.ClusterKit, table *replica.Table[string]) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", lookupHandler(ck, table))
	mux.Handle(scanPath, scanHandler(ck, table))
	return mux
}

func tableSystemWith(
	name, durability string, options clusterkit.Options, dial dialFunc,
	handler func(*clusterkit.ClusterKit, *replica.Table[string]) http.Handler,
) cluster.System {
	declare := func(ck *clusterkit.ClusterKit) http.Handler {
		return handler(ck, replica.New[string](ck, TableName, replica.Options{}))
	}
	return embedded(cluster.System{
		Name:         name,
		Durability:   durability,
		Linearizable: true,
		Serve:        func(ctx context.Context) error { return serve(ctx, options, declare) },
	}, dial)
}

func dialTable(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
	return dialNamedTable(c, TableName)
}

// DialExampleTable returns a client of the table that examples/tableserver declares.
func DialExampleTable(c *cluster.Cluster) (cluster.Client, error) { return dialNamedTable(c, "kv") }

func dialForwarded(_ context.Context, c *cluster.Cluster) (cluster.Client, error) {
	forwarding := client.WithForwarding(client.ForwardAlways)
	return dialTableAt(seeds(c)[:1], TableName, append(clientOptions(c), forwarding))
}

func dialNamedTable(c *cluster.Cluster, name string) (cluster.Client, error) {
	return dialTableAt(seeds(c), name, clientOptions(c))
}

func dialTableAt(addrs []string, name string, options []client.Option) (cluster.Client, error) {
	connection, err := client.New(addrs, options...)
	if err != nil {
		return nil, err
	}
	table, err := replica.Dial[string](connection, name, replica.Options{})
	if err != nil {
		return nil, errors.Join(err, connection.Close())
	}
	return tableClient{connection: connection, table: table}, nil
}
