package clusterkit

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/node"
)

// Store is application data that opens and closes together with a node. A store may keep
// files in its own subdirectory of Options.DataDir. Add one with [ClusterKit.RegisterStore].
//
// A store may also implement [BackupStore], [MetricsStore] and [ReplicatedStore].
type Store interface {
	// Open prepares the store. Start calls it after it has locked DataDir and before the node
	// joins its cluster. The options have their defaults filled in; do not modify their maps
	// or slices. If Open fails, Start returns the error.
	Open(Options) error
	// Run does the store's background work. Start calls it on a new goroutine after Open.
	// The node cancels ctx at the end of Stop. Run must close its files before it returns,
	// because the node then unlocks DataDir. An error stops the node; see [ClusterKit.Err].
	Run(ctx context.Context) error
}

// BackupStore is a Store whose data is included in "clusterkit backup" and restored with it.
// The backup identifies the store by the name that was passed to RegisterStore.
// The methods may be called concurrently.
type BackupStore interface {
	Store
	// Export returns one chunk of the store's data as JSON, about 1 MiB in size. Together the
	// chunks cover the whole cluster, not only this node. The first call has an empty cursor.
	// next is the cursor of the following chunk, or "" after the last one. A chunk that is too
	// large to restore, at about 8 MiB, makes the backup fail.
	Export(ctx context.Context, cursor string) (chunk json.RawMessage, next string, err error)
	// Import restores a chunk that was exported from this cluster or another one.
	// It must be idempotent.
	Import(ctx context.Context, chunk json.RawMessage) error
}

// MetricsStore is a Store that adds metrics to GET /metrics and to Options.Registerer.
type MetricsStore interface {
	Store
	// Collect sends the current samples, as in prometheus.Collector. It runs on every scrape, possibly
	// concurrently and before Open, and must return promptly.
	Collect(chan<- prometheus.Metric)
}

// ReplicatedStore is a Store with data sets that every node of the cluster must have.
// Package replica implements it for its tables.
type ReplicatedStore interface {
	Store
	// ReplicatedNames returns the names of the data sets. The node publishes them in
	// Node.Stores. Once all nodes have a data set, the cluster refuses a node without it.
	// The result must not change after Start.
	ReplicatedNames() []string
}

// RegisterStore adds a store that Start opens and Stop closes. Stores open in the order
// of their registration.
//
// The name identifies the store in backups, so it must be the same on all nodes and in all
// versions of the program. It has 1 to 128 bytes and contains no slash.
//
// The error is ErrInvalid for a bad name or a nil store, ErrConflict if the name is taken,
// ErrStarted after Start, and ErrStopped after Stop.
func (c *ClusterKit) RegisterStore(name string, store Store) error {
	if store == nil {
		return fmt.Errorf("%w: store %q is nil", ErrInvalid, name)
	}
	entry := node.Store{
		Name:  name,
		Value: store,
		Open:  func(o config.Options) error { return store.Open(publicOptions(o)) },
		Run:   store.Run,
	}
	if backup, ok := store.(BackupStore); ok {
		entry.Export = backup.Export
		entry.Import = backup.Import
	}
	if metrics, ok := store.(MetricsStore); ok {
		entry.Collect = metrics.Collect
	}
	if replicated, ok := store.(ReplicatedStore); ok {
		entry.ReplicatedNames = replicated.ReplicatedNames
	}
	if finisher, ok := store.(copyFinisher); ok {
		entry.FinishCopy = finisher.FinishCopy
	}
	if reporter, ok := store.(tableReporter); ok {
		entry.TableReport = reporter.TableReport
	}
	if server, ok := store.(keyServer); ok {
		entry.ServeKeys = server.ServeKeys
	}
	if proposer, ok := store.(commandProposer); ok {
		proposer.SetOperate(c.node.Operate)
	}
	return c.node.RegisterStore(entry)
}

// commandProposer is a Store that commits commands which the public API does not offer. Package replica implements it.
type commandProposer interface {
	SetOperate(func(context.Context, ...fsm.Command) error)
}

// tableReporter is a Store that provides the response of GET /tables. Package replica implements it.
type tableReporter interface {
	TableReport(context.Context) (api.TableReport, error)
}

// keyServer is a Store that serves /tables/{table}/keys of the HTTP API. Package replica implements it.
type keyServer interface {
	ServeKeys(w http.ResponseWriter, r *http.Request, table string) error
}

// copyFinisher is a Store whose primaries decide when a learner is in-sync. Package replica implements it.
// See node.Store.FinishCopy.
type copyFinisher interface {
	FinishCopy(partition int, session uint64) bool
}

// LookupStore returns the store that is registered under name, and whether there is one.
func (c *ClusterKit) LookupStore(name string) (Store, bool) {
	store, ok := c.node.LookupStore(name).(Store)
	return store, ok
}
