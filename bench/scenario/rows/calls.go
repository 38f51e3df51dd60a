package rows

import (
	"context"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Store is a system that rows can measure.
type Store struct {
	System cluster.System
	// Supports reports whether the system can do the work of a row.
	Supports func(Row) bool
	// Open returns the calls of the row's interface. The trial has a Client.
	Open func(ctx context.Context, t *command.Trial, r Row) (Calls, error)
}

// Calls are the operations of one interface of one system, for the values of one row. They are safe for concurrent use.
// A call is nil if no supported row needs it. Each read fails unless its values have the row's size.
type Calls struct {
	Get          func(ctx context.Context, key string) error
	Set          func(ctx context.Context, key string, v Value) error
	GetMany      func(ctx context.Context, keys []string) (found int, err error)
	SetMany      func(ctx context.Context, keys []string, next func() Value) error
	Scan         func(ctx context.Context, prefix string) (found int, err error)
	DeletePrefix func(ctx context.Context, prefix string) error
	// Transact reads keys with a hash tag, and writes them if none has changed. Over HTTP it has one condition instead
	// of the reads.
	Transact func(ctx context.Context, tag string, keys []string, v Value) error
	// Watch calls ready once the watch stands, and changed for each write. It returns when ctx ends.
	Watch func(ctx context.Context, prefix string, ready, changed func()) error
	Lock  func(ctx context.Context, name string) (unlock func(context.Context) error, err error)

	// Dump is like Scan, but prints to the null device. A pipe would slow down a command that flushes each line.
	Dump func(ctx context.Context, prefix string) error
	// Backup writes all data to a file.
	Backup func(ctx context.Context, path string) error
	// Restore reads the file of Backup, and Import reads lines of JSON. If a system cannot, the row times a load
	// through its Go client, which is the least that the work would take.
	Restore, Import func(ctx context.Context, path string) error
	// Copy copies the rows to another table or prefix, and DeleteCopy empties that.
	Copy       func(ctx context.Context, prefix string) (copied int, err error)
	DeleteCopy func(ctx context.Context) error

	// Status and Metrics fetch what an operator and Prometheus would.
	Status, Metrics func(ctx context.Context) error
}
