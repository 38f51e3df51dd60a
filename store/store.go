package store

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/hooks/ownership"
	ckhttp "github.com/skshohagmiah/clusterkit/http"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// MaxChangeBytes is the most that the key and the data of one change may have together: 4 MiB.
const MaxChangeBytes = 4 << 20

const defaultHistoryBytes = 64 << 20

// Change is one write. It sets or deletes what belongs to its key, so applying it twice does no harm. "The balance is
// 70" is a change, and "subtract 30" is not; compute the former with [Store.Update].
type Change struct {
	// Partition is the index of the key's partition.
	Partition int
	// Key is the key of Write or Update.
	Key string
	// Data has the program's own bytes. For example, it can be the new value, or empty for a delete.
	// The backend may keep it, and must not modify it.
	Data []byte
}

// Backend is the database of one node. If its data is on disk, it must also be a [Bookmarker], unless
// Options.InDataDir is set. It may be a [Splitter] and an [EmptyChecker].
//
// The calls of Apply, Load and Drop for one partition never overlap. All other calls may, and so may your own reads.
// A method must change nothing after it has returned, so wait for a slow database instead of giving up on it.
// If a connection breaks, the server must refuse that call once it has seen a later one, as in examples/postgres.
// If a method fails, panics or hangs, the cluster continues without that replica, and its health names the method.
type Backend interface {
	// Apply stores changes in their order. They may belong to different partitions. With StorageDurable, it returns
	// nil only when they are on disk. The slice is valid only during the call. ctx ends when the node stops.
	//
	// After an error, the store tries again with smaller batches, so a change that Apply rejects fails only its own
	// write. Reject a change with an error that wraps clusterkit.ErrInvalid. Any other error says that the database
	// may be broken, and may have stored the change. The primary then repeats the change every second, until it or a
	// later one of its key succeeds. After 2 s of failed writes and no success, the primary role moves.
	// A follower must accept what its primary has accepted, so no constraint may span keys.
	Apply(ctx context.Context, changes []Change) error
	// Save writes the data of a partition, in any format that Load reads. Apply runs concurrently, and the output
	// may have any of its changes, so a scan in pages is as good as a snapshot. ctx ends when the copy is abandoned.
	// A node also calls it before it first joins a cluster; see [EmptyChecker].
	Save(ctx context.Context, partition int, to io.Writer) error
	// Load replaces the data of a partition with what Save has written on another node, or for a backup. It is called
	// only when all of that has arrived, and need not be atomic. With StorageDurable, it returns nil only when the data
	// is on disk.
	// If the database has a single writer, use many small transactions, so that Apply can run in between.
	// If the database rejects the data, wrap clusterkit.ErrInvalid, and health explains what that means.
	Load(ctx context.Context, partition int, from io.Reader) error
	// Drop deletes the data of a partition. The partition may have none.
	Drop(ctx context.Context, partition int) error
}

// Bookmarker is a [Backend] that keeps a string of at most 64 ASCII bytes for the store, with its data, so
// that emptying or restoring the data also affects the string. Start refuses a durable store without one.
//
// The bookmark shows that the database is still the one that the node has written to. So a node that restarts
// fetches only the changes that it has missed, and after a power failure writes wait for no copy, unless the program
// has other replicated data too. And if someone empties the database or restores an old dump, the node notices that,
// serves nothing from it, and copies its partitions again. The bookmark also names its cluster, and the
// nodes of any other cluster refuse that database.
//
// The store reads the bookmark before the node joins, and Start fails if it cannot. It then reads it twice a second,
// and reports clusterkit.ImpairmentStoreDown while that fails. To keep reads from seeing a database that was emptied
// since the last look, let them fail if it has no bookmark. The bookmark advances twice a second under load, so a dump
// from the last half second before a crash passes for the database itself.
type Bookmarker interface {
	// Bookmark returns the stored string, or "" if there is none. It must not wait for other writers.
	Bookmark(ctx context.Context) (string, error)
	// SwapBookmark stores next if the stored string is old, in one transaction. Otherwise it does nothing, and returns
	// nil. With StorageDurable, it returns only when the string is on disk.
	SwapBookmark(ctx context.Context, old, next string) error
}

// Splitter is a [Backend] that lets Admin.SplitPartitions double the number of partitions.
type Splitter interface {
	// Split moves each key for which s.Moves is true from the partition s.From to s.Into. No change of either is
	// applied during it. Writes to all partitions of the node wait for all these calls, even if one hangs. A node that
	// crashes during a split calls it again. An error stops the node.
	Split(ctx context.Context, s clusterkit.Split) error
}

// Options configures a [Store]. The zero value is ready to use.
type Options struct {
	// HistoryBytes limits the memory in which the node keeps its latest changes, of all partitions together. A replica
	// that has missed more needs a copy. Each change takes 44 bytes besides its key and data, so the default of 64 MiB
	// covers a minute of 2,000 changes per second with 500 bytes each.
	HistoryBytes int
	// TempDir is the directory in which a copy waits until it is complete, together with the changes that arrive
	// during it. It needs room for the partitions that the node copies concurrently, which NodeCopies limits.
	// Default: Options.DataDir of the node.
	TempDir string
	// InDataDir states that all data of the backend is inside Options.DataDir of the node, and is never deleted or
	// restored without it. A durable backend then need not be a [Bookmarker], but each restart copies its partitions.
	InDataDir bool
}

// Store replicates the [Backend] of one node. Its methods may be called concurrently.
type Store struct {
	node      *clusterkit.ClusterKit
	host      attach.Node
	ownership *ownership.Manager
	backend   Backend
	logger    *slog.Logger
	tempDir   string
	servers   []func() // accept the streams of other nodes

	isInDataDir bool // Options.InDataDir
	admission   admission

	// lifetime ends when the node stops. The calls of Apply may then still finish, until applyCtx ends.
	lifetime, applyCtx      context.Context
	endLifetime, endApplies context.CancelFunc
	// goroutines is never awaited, because one of them may hang in the backend.
	goroutines sync.WaitGroup

	links     links
	calls     *callMonitor
	bookmarks *bookmarkTracker // nil for a volatile backend that is no Bookmarker
	// predecessor is the last registered process whose writes the bookmark has vouched for at the start, or 0.
	predecessor uint64
	reads       readChecks
	witness     *witness
	counters    counters
	// applyTimes has the durations of the last two batches of the queue.
	applyTimes [2]atomic.Int64

	queued   chan struct{} // wakes the goroutine that applies the queue
	changed  chan struct{} // wakes the goroutine that advances the bookmark
	failed   chan struct{} // wakes the goroutine that repeats failed changes
	strayed  chan struct{} // wakes the goroutine that drops stray changes
	released wakeup.Set    // signals changes of the partitions to await

	// mu also guards the fields of the partitions. It is never held during a call of the backend.
	mu         sync.Mutex
	partitions map[int]*partition
	queue      []queuedChange
	history    history
	generation uint64 // the node's store generation, to which the progress of the partitions belongs
	// failedBytes is the memory of the failed changes of all partitions.
	failedBytes int
	// unsettledBytes and looseBytes are the same for the last changes of unsettled keys, and for loose changes.
	unsettledBytes, looseBytes int
	// failedKeys has savedState.FailedKeys of the last process, for each replica until it copies or is promoted.
	failedKeys map[int][][]byte

	incoming map[int]*incomingPartition // the latest restore of each partition; mu guards it

	hints hints
}

// New makes a node replicate a backend. Call it before Start, on every node, and close the database only after the
// node has stopped. If the data is in memory, set Options.Storage of the node to StorageVolatile.
//
// The error is ErrInvalid for a bad argument, ErrConflict if the node already has a store, and ErrStarted or ErrStopped
// if it is too late. New does not call the backend.
func New(node *clusterkit.ClusterKit, backend Backend, options Options) (*Store, error) {
	switch {
	case node == nil || backend == nil:
		return nil, fmt.Errorf("%w: store.New needs a node and a backend", clusterkit.ErrInvalid)
	case options.HistoryBytes < 0:
		return nil, fmt.Errorf("%w: HistoryBytes is %d: use a positive size, or 0 for the default",
			clusterkit.ErrInvalid, options.HistoryBytes)
	}
	host := attach.Of(node)
	s := &Store{
		node: node, host: host, backend: backend, logger: host.Logger(), isInDataDir: options.InDataDir,
		tempDir:    cmp.Or(options.TempDir, host.DataDir()),
		admission:  admission{done: make(chan struct{})},
		calls:      newCallMonitor(host.Logger()),
		queued:     make(chan struct{}, 1),
		changed:    make(chan struct{}, 1),
		failed:     make(chan struct{}, 1),
		reads:      readChecks{requested: make(chan struct{}, 1)},
		witness:    newWitness(),
		strayed:    make(chan struct{}, 1),
		partitions: make(map[int]*partition),
		history:    history{maxBytes: cmp.Or(options.HistoryBytes, defaultHistoryBytes)},
	}
	var err error
	s.ownership, err = host.AttachStore(attachment{s})
	switch {
	case errors.Is(err, clusterkit.ErrConflict):
		return nil, fmt.Errorf("%w: the node already has a store: keep all data in one backend", err)
	case err != nil:
		return nil, fmt.Errorf("%w: call store.New before Start", err)
	}
	s.lifetime, s.endLifetime = context.WithCancel(context.Background())
	s.applyCtx, s.endApplies = context.WithCancel(context.Background())
	s.incoming = make(map[int]*incomingPartition)
	host.API().ServeStore(ckhttp.StoreEndpoints{
		Export: s.serveExport, Restore: s.serveRestore, Database: admitter{s}.describeDatabase,
	})
	host.AddMetrics(s.collectMetrics)
	node.OnTransition(s.onTransition)
	if splitter, ok := backend.(Splitter); ok {
		node.OnSplit(func(ctx context.Context, split clusterkit.Split) error { return s.split(ctx, splitter, split) })
	}
	return s, nil
}

// Write applies a change on this node and on the other replicas of the key's partition. It returns nil when all
// in-sync replicas have it. Call it on the key's primary, to which workload.Route brings a request. All replicas
// apply the changes of one key in the same order. Write keeps no reference to change.
//
// The rules for failed and slow followers are those of ClusterKit.Replicate. Canceling ctx does not stop a change that
// has begun.
//
// After these errors, nothing was written:
//   - A *NotPrimaryError if another node is the primary, or if there is none for five seconds.
//   - ErrUnavailable if the partition lacks Settings.MinInSyncReplicas, a restore is unfinished, or the node is not
//     running.
//   - ErrInvalid if the change exceeds [MaxChangeBytes], or if Apply has rejected it with that error.
//   - ctx.Err() by itself.
//
// Any other error matches ErrUnknown, and also the error of Apply if that was the cause. The change may then have taken
// effect, or take effect until the next write of the key succeeds, so write again. The store makes its replicas equal
// by itself. A failover can undo the change before that, but not after [Store.Read] has returned it.
func (s *Store) Write(ctx context.Context, key string, change []byte) error {
	if err := checkSize(key, change); err != nil {
		return err
	}
	return s.write(ctx, key, kindOwn, func(context.Context, ownership.Token) ([]byte, error) {
		return bytes.Clone(change), nil
	})
}

// Update is like [Store.Write], but first calls decide, which reads the key from the backend and returns the change.
// No other write of the key runs between the two, so an increment is never lost. But one that is repeated after
// ErrUnknown can count twice, so store an ID of the request with the result, as docs/own-storage.md shows.
//
// With a [Bookmarker], Update also reads the bookmark, and replicates nothing if the database has been emptied or that
// read fails. Concurrent updates share the read.
//
// If decide returns an error, Update writes nothing, and returns that error. Like [Store.Read], it first makes sure
// that a failover keeps what decide has read, and otherwise returns ErrUnavailable. The context of decide ends with
// ctx, or when the node loses the partition. Decide must not write the same key itself.
func (s *Store) Update(
	ctx context.Context, key string, decide func(ctx context.Context, partition int) (change []byte, err error),
) error {
	if decide == nil {
		return fmt.Errorf("%w: Update needs a function", clusterkit.ErrInvalid)
	}
	var refusedIn *ownership.Token // set if decide has refused because of what may be an unsettled change
	err := s.write(ctx, key, kindOwn, func(ctx context.Context, token ownership.Token) ([]byte, error) {
		if err := s.settleBeforeDecide(ctx, token, key); err != nil {
			return nil, err
		}
		data, err := decide(ctx, token.Partition)
		if err != nil && !s.hints.isSettled(token, key) {
			refusedIn = new(token)
		}
		// If this finds a loss, the node loses the partition. That also replaces an error such as "no such account".
		unconfirmed := s.confirmRead(ctx)
		return bytes.Clone(data), cmp.Or(err, checkSize(key, data), unconfirmed)
	})
	if refusedIn != nil && !errors.Is(err, clusterkit.ErrUnknown) {
		return cmp.Or(s.awaitSettled(ctx, *refusedIn, key), err)
	}
	return err
}

func checkSize(key string, data []byte) error {
	if size := len(key) + len(data); size > MaxChangeBytes {
		return fmt.Errorf("%w: the key and the change have %d bytes: use at most %d, or several keys",
			clusterkit.ErrInvalid, size, MaxChangeBytes)
	}
	return nil
}
