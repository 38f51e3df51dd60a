package clustertest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// Promise says which acknowledged writes and deletes a store keeps.
type Promise uint8

const (
	// SurvivesFailures promises that none is lost, even if a node crashes or the network fails, and that the replicas
	// agree again after a failed write. It is the zero value.
	SurvivesFailures Promise = iota
	// SurvivesPlannedChanges promises only that joins, moves, leaves and rolling restarts lose none. It suits a store
	// that responds before it replicates. A failure may lose any key, but the store must work again afterwards.
	SurvivesPlannedChanges
)

// Store describes a key-value store to [CheckStore]. A is the store of one node. Setup, Write, Read and Delete are
// required.
//
// Write, Read and Delete do what a client's request does when it arrives at that node. They are called concurrently,
// on any node, and must return when ctx is done. A node that does not own the key may forward the request or return an
// error; the check follows a [clusterkit.NotPrimaryError] to the primary. So with package store, they only call its
// Write and Read. The store comes first in their arguments, so that a method expression such as (*KV).Set fits.
// Keys and values are short and not empty, and consist of letters, digits and hyphens.
type Store[A any] struct {
	// Setup opens the store before each start of a node, and registers its hooks, as for [NewCluster]. It keeps its
	// files below [DataDir]. It reaches other nodes with routes, streams, [HTTPClient] or [Network].
	Setup func(node *clusterkit.ClusterKit) A
	// Write stores a value. Returning nil acknowledges it. After an error, the write may take effect at any time.
	Write func(store A, ctx context.Context, key, value string) error
	// Read returns the value of a key. A missing key is not an error: return false and nil.
	Read func(store A, ctx context.Context, key string) (value string, found bool, err error)
	// Delete removes a key, which need not exist. Its result means the same as that of Write.
	Delete func(store A, ctx context.Context, key string) error

	// Promise is what the store promises. Default: SurvivesFailures.
	Promise Promise
	// Close is called after a node has stopped or was killed. Use it to release what the end of a process would, such
	// as the lock of a database file. Calls of the store may still be in flight. Its error is ignored.
	// Default: the method Close() error of A, if there is one.
	Close func(store A) error
	// Connect, if set, is called once, before the first request. Use it to create an outside client with
	// [Cluster.Client] or [Cluster.HTTPClient], for Write, Read and Delete to use. Close that client in t.Cleanup.
	Connect func(t *testing.T, cluster *Cluster[A])
	// RealTime runs the check without virtual time, which takes a minute or more. Set it if the store uses real
	// sockets, or holds a mutex while it waits for another node. For a database server, also use [DatabaseConn].
	RealTime bool
}

// CheckStore fails the test if a store breaks its promise:
//
//	func TestKV(t *testing.T) {
//		clustertest.CheckStore(t, clustertest.Store[*KV]{
//			Setup: NewKV, Write: (*KV).Set, Read: (*KV).Get, Delete: (*KV).Delete,
//		}, clustertest.Volatile) // Omit Volatile if the data is on disk.
//	}
//
// It starts four nodes with 11 partitions in virtual time, and runs clients through moves, joins, leaves, a rolling
// restart, bad links, kills and a lost disk. Unless they are [Volatile], it also kills all nodes. After each event it
// makes each replica the primary, and reads the keys. One move copies 1,100 keys. A run takes seconds.
// Its choices are random, so "go test -count 20" finds more.
//
// The test fails if:
//   - A read misses a write or a delete that was acknowledged before the read began.
//   - Concurrent writes of a key have been acknowledged, and later reads disagree on the winner.
//   - A write has failed, and the replicas still differ when the cluster has been healthy for 12 s. The check reads
//     them in turn, and fails if the write appears and then vanishes. SurvivesPlannedChanges omits this test.
//   - A healthy cluster refuses a request for 30 s, or the cluster does not become healthy again. The requests include
//     the delete of a missing key, and a second write of the same value.
//   - A write whose connection to the database has broken overwrites a newer one. The check sees that only with
//     package store and [DatabaseConn], and tests it only for Apply in a process that keeps running.
//   - The store cannot copy or drop an empty partition.
//   - A call panics, or has not returned a minute after its deadline.
//   - Two nodes forward a request back and forth. The check sees that only if each hop takes a connection, as
//     with HTTP/1.1.
//
// The message has the key, its writes and reads, the events, and the rule of docs/own-protocol.md that is probably
// broken. Requests may fail during an event. The check demands a repair only of the writes that it makes fail with
// short faults of the network, so one that a crash has interrupted may appear and disappear. A killed node keeps all
// that it has written to its files, so the check does not find a missing fsync. Because a failed write may appear at
// any time, it also misses a replica that accepts the late write of a former primary. Virtual time stands still while
// code runs, so it rarely finds a race between two statements that do not wait. It restores no older disk, so it misses
// the lack of OnPosition.
//
// The check sets Options.MinCopyTime to -1, because its partitions are so small that the timer would hide a hook which
// returns before its copy ends. If you rely on that timer, set it in an [Option].
//
// Create the store's channels, timers and clients in Setup or Connect, because virtual time does not work with those
// from outside. The package documentation says what else stops it. CheckStore reports such a stop after 30 s.
func CheckStore[A any](t *testing.T, store Store[A], options ...Option) {
	t.Helper()
	if err := checkStore(t, store, options...); err != nil {
		t.Fatalf("clustertest: %v", err)
	}
}

// Volatile is an [Option] for a store that keeps its data in memory. It sets Options.Storage to StorageVolatile,
// as the program must too.
func Volatile(_ int, options *clusterkit.Options) { options.Storage = clusterkit.StorageVolatile }

func checkStore[A any](t *testing.T, store Store[A], options ...Option) error {
	if store.Setup == nil || store.Write == nil || store.Read == nil || store.Delete == nil {
		return errors.New("the Store lacks a function: set Setup, Write, Read and Delete")
	}
	if store.Promise > SurvivesPlannedChanges {
		return fmt.Errorf("the promise is %d: use SurvivesFailures or SurvivesPlannedChanges", store.Promise)
	}
	check := func(t *testing.T) error {
		c := newChecker(t, store, options)
		return c.run(c.schedule())
	}
	if store.RealTime || inBubble(time.Now()) {
		return check(t)
	}
	return inVirtualTime(t, stallTimeout, check)
}
