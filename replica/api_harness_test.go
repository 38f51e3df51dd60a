package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/util/resources"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/rawtable"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
)

const errRefusedByTest = Error("the test refuses")

// apiTables is the application of the tests of the single-key API, on a node or in a client.
type apiTables struct {
	// client is nil on a node.
	client  *client.Client
	numbers *Table[int]
	// texts has a TTL of one hour.
	texts *Table[string]
	blobs *Table[[]byte]
	// add adds to a number, and returns the sum.
	add Call[int, int]
	// act increments a number, and then does what its argument says. It returns KeyState.Seq.
	act Call[string, uint64]
	// fill stores and returns a blob of the given size.
	fill Call[int, []byte]
}

func (a *apiTables) declareMethods() {
	a.add = Method(a.numbers, "add", func(n *int, _ *KeyState, delta int) (int, error) {
		*n += delta
		return *n, nil
	})
	a.act = Method(a.numbers, "act", func(n *int, state *KeyState, action string) (uint64, error) {
		return state.Seq, incrementAndAct(n, state, action)
	})
	a.fill = Method(a.blobs, "fill", func(blob *[]byte, _ *KeyState, size int) ([]byte, error) {
		*blob = make([]byte, size)
		return *blob, nil
	})
}

func incrementAndAct(n *int, state *KeyState, action string) error {
	*n++
	switch action {
	case "refuse":
		return fmt.Errorf("key %s: %w", state.Key, errRefusedByTest)
	case "fail":
		return errors.New("an ordinary error")
	case "panic":
		panic("on purpose")
	case "nil error":
		return (*fs.PathError)(nil)
	case "exit":
		runtime.Goexit()
	case "delete":
		state.Delete()
	case "expire":
		state.SetTTL(time.Second)
	case "sleep":
		time.Sleep(10 * time.Millisecond)
	}
	return nil
}

// faultyDisk injects faults into the log and the storage of one node. It outlives restarts.
type faultyDisk struct {
	vfs.FS
	// delay is added to each write to the log. A write does not finish while stuck is true.
	delay atomic.Int64
	stuck atomic.Bool
	full  atomic.Bool
	// rotations counts the rotations of the log.
	rotations atomic.Int64
}

func (d *faultyDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	usage := vfs.DiskUsage{TotalBytes: 256 << 20, AvailBytes: 200 << 20}
	if d.full.Load() {
		usage.AvailBytes = 1 << 20
	}
	return usage, nil
}

func (d *faultyDisk) wait() {
	time.Sleep(time.Duration(d.delay.Load()))
	for d.stuck.Load() {
		time.Sleep(10 * time.Millisecond)
	}
}

type faultyLog struct {
	server.Log
	disk *faultyDisk
}

func (l faultyLog) Append(batch []byte) error {
	l.disk.wait()
	return l.Log.Append(batch)
}

func (l faultyLog) Rotate(batch []byte) error {
	l.disk.wait()
	l.disk.rotations.Add(1)
	return l.Log.Rotate(batch)
}

// apiLab is a cluster of three nodes with apiTables.
type apiLab struct {
	*lab[*apiTables]
	ctx context.Context
	// disks is indexed by the number of the node.
	disks [6]faultyDisk
}

type apiConfig struct {
	volatile bool
	options  NodeOptions
	// adjust changes the options of a node.
	adjust func(*clusterkit.Options)
	// declare adds to the declarations of a node.
	declare func(*clusterkit.ClusterKit)
	// reconcileBlobs is the Reconcile function of the blobs, or nil.
	reconcileBlobs func(context.Context, string, []byte) (time.Duration, error)
}

func nodeNumber(id string) int { return int(id[len(id)-1] - '0') }

// runAPI runs a test in parallel with others.
func runAPI(t *testing.T, config apiConfig, test func(l *apiLab)) {
	t.Parallel()
	l := &apiLab{}
	setup := func(node *clusterkit.ClusterKit) *apiTables {
		a := &apiTables{
			numbers: New[int](node, "numbers", Options{}),
			texts:   New[string](node, "texts", Options{TTL: time.Hour}),
			blobs:   New[[]byte](node, "blobs", Options{}),
		}
		a.declareMethods()
		_ = Configure(node, config.options) // Start returns the error too.
		if config.reconcileBlobs != nil {
			a.blobs.Reconcile(config.reconcileBlobs)
			a.blobs.service.SetReconcileQueueLimit(reconcileQueueLimit)
		}
		if config.declare != nil {
			config.declare(node)
		}
		disk := &l.disks[nodeNumber(node.GetMyNodeID())]
		a.numbers.service.AdjustServer(func(config *server.Config) {
			config.WrapLog = func(log server.Log) server.Log { return faultyLog{Log: log, disk: disk} }
			config.Storage.FS = disk
		})
		return a
	}
	for i := range l.disks {
		l.disks[i].FS = vfs.Default
	}
	runLabWith(t, 3, config.volatile, config.adjust, setup, func(running *lab[*apiTables]) {
		l.lab = running
		l.ctx = running.T.Context()
		l.awaitBalance()
		test(l)
	})
}

// runAPIEverywhere runs a test with the tables of a node, and with those of a client.
func runAPIEverywhere(t *testing.T, test func(l *apiLab, a *apiTables)) {
	t.Parallel()
	t.Run("embedded", func(t *testing.T) { runAPI(t, apiConfig{}, func(l *apiLab) { test(l, l.on(1)) }) })
	t.Run("dialed", func(t *testing.T) { runAPI(t, apiConfig{}, func(l *apiLab) { test(l, l.dial()) }) })
}

func (l *apiLab) on(node int) *apiTables              { return l.Running()[node].App }
func (l *apiLab) kit(node int) *clusterkit.ClusterKit { return l.Running()[node].Kit }

// dial returns the tables of a new client, with empty options.
func (l *apiLab) dial(options ...client.Option) *apiTables {
	c := l.NewClient(options...)
	a := apiTables{client: c}
	var errs [4]error
	a.numbers, errs[0] = Dial[int](c, "numbers", Options{})
	a.texts, errs[1] = Dial[string](c, "texts", Options{})
	a.blobs, errs[2] = Dial[[]byte](c, "blobs", Options{})
	_, errs[3] = c.Ready(l.ctx)
	must(l.T, errors.Join(errs[:]...))
	a.declareMethods()
	return &a
}

// awaitBalance waits until the replicas are in sync and the planner has no more moves.
func (l *apiLab) awaitBalance() {
	l.T.Helper()
	l.Await(3*time.Minute, "the cluster is balanced", func() bool {
		l.Healthy()
		for _, node := range l.Running() {
			plan, err := node.Kit.Admin().Plan(clusterkit.Scenario{})
			if err != nil || len(plan.Moves) > 0 {
				return false
			}
		}
		return true
	})
}

// keyOn returns a key whose primary is the given node.
func (l *apiLab) keyOn(node int) string {
	l.T.Helper()
	for i := range 1000 {
		key := fmt.Sprint("key-", i)
		partition, err := l.on(node).numbers.Partition(key)
		must(l.T, err)
		if nodeNumber(l.kit(node).Snapshot().Partitions[partition].Primary) == node {
			return key
		}
	}
	l.T.Fatalf("node %d is not a primary", node)
	return ""
}

func (l *apiLab) wantNumber(a *apiTables, key string, want int) {
	l.T.Helper()
	if got, err := a.numbers.Get(l.ctx, key); got != want || err != nil {
		l.T.Errorf("key %q is %d, %v; want %d", key, got, err, want)
	}
}

func (l *apiLab) wantAbsent(a *apiTables, key string) {
	l.T.Helper()
	_, err := a.numbers.Get(l.ctx, key)
	wantError(l.T, err, ErrNotFound)
}

// timeout returns a context with a timeout.
func (l *apiLab) timeout(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(l.ctx, d)
	l.T.Cleanup(cancel)
	return ctx
}

func incrementNumber(n *int, _ *KeyState) error {
	*n++
	return nil
}

// startCounting increments 12 counters with Method and Update until the returned function is called.
// That function checks through the given tables that each counter equals its number of successful calls.
// No call may fail.
func (l *apiLab) startCounting(a *apiTables, interval time.Duration) (stopAndCheck func(*apiTables)) {
	var counts [12]int
	var callers sync.WaitGroup
	var stopped atomic.Bool
	for i := range counts {
		key := fmt.Sprint("counter-", i)
		callers.Go(func() {
			for !stopped.Load() && l.ctx.Err() == nil {
				ctx, cancel := context.WithTimeout(l.ctx, time.Minute)
				var got int
				var err error
				if counts[i]%2 == 0 {
					got, err = a.add(ctx, key, 1)
				} else {
					got, err = a.numbers.Update(ctx, key, incrementNumber)
				}
				cancel()
				if got != counts[i]+1 || err != nil {
					l.T.Errorf("increment %d of %s returned %d, %v", counts[i]+1, key, got, err)
					return
				}
				counts[i]++
				time.Sleep(interval)
			}
		})
	}
	l.T.Cleanup(callers.Wait)
	return func(reader *apiTables) {
		l.T.Helper()
		stopped.Store(true)
		callers.Wait()
		for i, count := range counts {
			l.wantNumber(reader, fmt.Sprint("counter-", i), count)
		}
	}
}

// sinceTransport replaces the log position in the first request of each call.
type sinceTransport struct {
	router.Transport
	since replog.Position
	seen  sync.Map
}

func (t *sinceTransport) Send(
	ctx context.Context, node string, request *protocol.Request, response *protocol.Response,
) error {
	for i, call := range request.Write.Calls {
		if _, seen := t.seen.LoadOrStore(call.ID, true); !seen {
			request.Write.Calls[i].Since = t.since
		}
	}
	return t.Transport.Send(ctx, node, request, response)
}

// dialWithPosition returns a table of a new client that starts each call with the given log position.
func (l *apiLab) dialWithPosition(name string, since replog.Position) *Table[int] {
	c := l.NewClient()
	config := router.ClientConfig(c)
	config.Transport = &sinceTransport{Transport: config.Transport, since: since}
	resources.GetOrCreate(c, func() *rawtable.DB { return rawtable.NewDB(router.New(config)) })
	table, err := Dial[int](c, name, Options{})
	must(l.T, err)
	_, err = table.Get(l.ctx, "absent")
	wantError(l.T, err, ErrNotFound)
	return table
}

// occupyWatches counts n watches of the table's process until the returned function is called.
func occupyWatches[V any](t *testing.T, table *Table[V], n int64) (release func()) {
	t.Helper()
	watches := table.raw.DB().Watches()
	must(t, watches.Reserve(t.Context(), n))
	return func() { watches.Release(t.Context(), n) }
}
