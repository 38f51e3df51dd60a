// Package rawtable implements the calls of tables on encoded values. Package replica adds Go types and documents
// the guarantees. Package tablehttp adds JSON.
//
// Suppose that an application calls Set on a replica.Table[Cart], with a context that has no deadline. This package
// starts a span, and has package replica encode the cart. It gives the call the default timeout of 10 s. On a client it
// verifies the table's declaration. It then passes the bytes to the router. A PUT over HTTP uses the same calls.
//
// Many calls take functions that encode or decode, so that the span covers their time and their errors. A watch has no
// span and no timeout.
package rawtable

import (
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/util/resources"
	"github.com/skshohagmiah/clusterkit/replica/internal/combiner"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

// DB holds what all tables of one node or one client share. Its methods may be called concurrently.
type DB struct {
	// Topology returns the node's latest topology. It is nil on a client. Set it before the first call.
	Topology func() *topology.Topology

	router  *router.Router
	updates *combiner.Updater
	watches *watch.Set
	formats *verifiedFormats
}

// NewDB returns a DB whose tables send their requests through r.
func NewDB(r *router.Router) *DB {
	return &DB{router: r, updates: combiner.NewUpdater(r), watches: watch.NewSet(r), formats: &verifiedFormats{}}
}

// NewRemoteDB returns a DB for the results of RemoteTable. Its requests fail if a table has been replaced by one
// with another format since it was verified.
func NewRemoteDB(config router.Config) *DB {
	formats := &verifiedFormats{}
	config.Transport = formatTransport{Transport: config.Transport, formats: formats}
	db := NewDB(router.New(config))
	db.formats = formats
	return db
}

// ClientDB returns the DB of a client. Closing the client closes it.
func ClientDB(c *client.Client) *DB {
	return resources.GetOrCreate(c, func() *DB {
		db := NewRemoteDB(router.ClientConfig(c))
		db.router.Tracer().SetProvider(c.TracerProvider())
		return db
	})
}

// Router returns the router of all tables.
func (db *DB) Router() *router.Router { return db.router }

// Watches returns the watches of all tables.
func (db *DB) Watches() *watch.Set { return db.watches }

// Close fails all calls. It waits for the router's tasks, and up to 1 s for queued spans. The error is always nil.
func (db *DB) Close() error {
	db.router.Tasks().Close()
	db.router.Tracer().Flush()
	return nil
}
