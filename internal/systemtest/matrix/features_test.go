package matrix

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/workload"
)

// features are the rows of the matrix.
var features = []feature{
	{
		name: "tables", dataDirs: []string{tablesDir}, hasTables: true, hasArchiver: true,
		declare: declareTables, check: verifyTablesAndScans,
	},
	{name: "methods", dataDirs: []string{tablesDir}, hasTables: true, declare: declareMethods, check: verifyTables},
	{
		name: "imports", dataDirs: []string{tablesDir}, hasTables: true, isRemote: true,
		declare: declareImports, check: verifyTables,
	},
	{name: "reverts", dataDirs: []string{tablesDir}, hasTables: true, declare: declareReverts, check: verifyTables},
	{name: "many-keys", dataDirs: []string{tablesDir}, hasTables: true, declare: declareManyKeys, check: verifyTables},
	{
		name: "memory-machines", dataDirs: []string{tablesDir, machinesDir}, hasMachines: true, hasArchiver: true,
		declare: declareMemoryMachines, check: compareMachines,
	},
	{
		name: "synced-machines", dataDirs: []string{tablesDir, machinesDir}, hasMachines: true,
		declare: declareSyncedMachines, check: compareMachines,
	},
	{
		name: "durable-hooks", dataDirs: []string{recordsDir}, hasHooks: true,
		declare: declareDurableStore, check: compareStores,
	},
	{
		name: "volatile-hooks", storage: clusterkit.StorageVolatile, hasHooks: true,
		declare: declareVolatileStore, check: compareStores,
	},
	{
		name: "durable-backend", dataDirs: []string{recordsDir}, hasBackend: true,
		declare: declareDurableBackend, check: compareBackends,
	},
	{
		name: "volatile-backend", storage: clusterkit.StorageVolatile, hasBackend: true,
		declare: declareVolatileBackend, check: compareBackends,
	},
	{name: "jobs", storage: clusterkit.StorageNone, hasHolders: true, declare: declareJobs, check: expectNoLoss},
	{name: "locks", dataDirs: []string{tablesDir}, hasHolders: true, declare: declareLocks, check: verifyTables},
	{name: "cache", storage: clusterkit.StorageNone, hasCache: true, declare: declareCache, check: checkCache},
	{
		name: "routes", storage: clusterkit.StorageNone, hasLongRequests: true,
		declare: declareRoutes, check: expectNoLoss,
	},
	{
		name: "late-saves", storage: clusterkit.StorageNone, hasLongRequests: true,
		declare: declareLateSaves, check: checkLateSaves,
	},
	{
		name: "functions", storage: clusterkit.StorageNone, hasLongRequests: true,
		declare: declareFunctions, check: checkFunctions,
	},
	{
		name: "states", storage: clusterkit.StorageVolatile, hasStates: true, hasLongRequests: true,
		declare: declareStates, check: func(*world) {}, // The ledger has all its rules.,
	},
}

// feature is a program that uses one feature of the library.
type feature struct {
	name string
	// storage is the value of Options.Storage.
	storage clusterkit.Storage
	// dataDirs are the subdirectories of DataDir that have the feature's data, if it keeps any on disk.
	dataDirs []string
	// hasTables means that declare returns a *tablesApp, which the events for tables need.
	hasTables bool
	// hasArchiver means that an archiver follows the cluster during each event. Its requests could reveal a fault to
	// the nodes, so tables and machines each keep a row without one.
	hasArchiver bool
	// isRemote means that the calls come from outside, and continue on another node if theirs stops.
	isRemote bool
	// hasLongRequests means that each failover interrupts some calls, which the program does not repeat.
	hasLongRequests bool
	// hasMachines means that declare returns a *machinesApp.
	hasMachines bool
	// padding is the number of bytes that each partition of the machine "entries" has in addition to its keys.
	padding int64
	// hasHooks means that hooks keep the feature's data, and that the smaller release omits OnSplit.
	hasHooks bool
	// hasBackend means that package store keeps the feature's data, and that the smaller release is no Splitter.
	hasBackend bool
	// hasHolders means that calls need a job or a lock, which resumes up to successorDelay after its partition.
	hasHolders bool
	// hasCache means that the releases differ only in a value type, which the topology does not record.
	hasCache bool
	// hasStates means that declare returns a *statesApp, and that the smaller release cannot split.
	hasStates bool
	// declare sets up a node before each of its starts.
	declare func(process) app
	// check tests the feature's own rules after each event, when the cluster has settled and no call is in flight.
	check func(*world)
}

func (f feature) isVolatile() bool { return f.storage == clusterkit.StorageVolatile }

// isStore reports whether the feature's app is a store.
func (f feature) isStore() bool { return f.hasTables || f.hasMachines || f.hasOwnStore() }

// hasOwnStore reports whether the feature's app is a recordApp.
func (f feature) hasOwnStore() bool { return f.hasHooks || f.hasBackend }

// replicaLimit returns how long the primary of a recordApp waits for a follower.
func (f feature) replicaLimit() time.Duration {
	if f.hasBackend {
		return backendReplicaLimit
	}
	return replicaLimit
}

// countsRequests reports whether the calls count as load without ReportLoad.
func (f feature) countsRequests() bool {
	return slices.Contains(f.dataDirs, tablesDir) || f.hasCache || f.hasLongRequests
}

// process is one run of a node.
type process struct {
	t       *testing.T
	node    *clusterkit.ClusterKit
	dataDir string
	release release
	build   machineBuild
	padding int64
	// savesInJobs gives a program with tables a job that writes to one when it is canceled.
	savesInJobs bool
	// client is that of a command whose --addr is this node.
	client adminclient.Client
	// isKilled becomes true just before the test kills the process.
	isKilled *atomic.Bool
	// database is shared by all processes of a world.
	database *database
	// holders, copies, lateSaves, steps and states are shared too.
	holders   *holders
	copies    *copies
	lateSaves *lateSaves
	steps     *stepLog
	states    *stateLog
}

// release is a version of the program.
type release int

const (
	// usualRelease runs on all nodes except for canaries.
	usualRelease release = iota
	// largerRelease declares something in addition.
	largerRelease
	// smallerRelease omits a declaration that its calls do not need.
	smallerRelease
)

// app is the feature on one process. Its methods are called concurrently, and retry until ctx is done.
type app interface {
	// call uses the feature once, with a key that no earlier call had. It returns nil if that was acknowledged.
	// If the error of a store denies an effect, the key must never appear.
	call(ctx context.Context, key string) error
}

// store is an app whose calls are writes. The ledger checks that they are not lost.
type store interface {
	app
	// has reads a key from its primary.
	has(ctx context.Context, key string) (bool, error)
}

// extensible is an app whose larger release has another table or machine, with the name "extra".
type extensible interface{ extraStore() store }

// tablesApp is the feature "tables". Its calls write to entries. The other tables serve the operators' events.
type tablesApp struct {
	t       *testing.T
	entries *replica.Table[string]
	locks   *lock.Table
	// archive is nil in the smaller release, and extra is nil except in the larger one.
	archive, extra *replica.Table[string]
	// rooms is nil except in the feature "methods".
	rooms *rooms
	// command replaces the write of a call in the features "imports" and "reverts". It is nil in the others.
	command func(ctx context.Context, key string) error
	// usesManyKeys is true in the feature "many-keys".
	usesManyKeys bool
}

// tableRetainBytes is the lowest limit that the log of the tables may have.
const tableRetainBytes = 1 << 20

func declareTables(p process) app {
	panicOn(replica.Configure(p.node, replica.NodeOptions{RetainBytes: tableRetainBytes}))
	a := &tablesApp{
		t:       p.t,
		entries: replica.New[string](p.node, "entries", replica.Options{}),
		locks:   lock.New(p.node, "locks"),
	}
	if p.release != smallerRelease {
		a.archive = replica.New[string](p.node, "archive", replica.Options{})
	}
	if p.release == largerRelease {
		a.extra = replica.New[string](p.node, "extra", replica.Options{})
	}
	if p.savesInJobs {
		workload.RunOnPrimary(p.node, "save", func(ctx context.Context, _ int, token clusterkit.FencingToken) error {
			<-ctx.Done()
			saveCtx, cancel := context.WithTimeout(context.Background(), callLimit)
			defer cancel()
			return a.archive.Set(saveCtx, token.PartitionID, "saved") // Shutdown reports the error.
		})
	}
	return a
}

func (a *tablesApp) call(ctx context.Context, key string) error {
	if a.command != nil {
		return withoutOutcome(a.command(ctx, key))
	}
	if a.usesManyKeys {
		return a.writeAmongMany(ctx, key)
	}
	if a.rooms != nil {
		if err := a.rooms.fill(ctx, key); err != nil {
			return err
		}
	}
	return checked(a.t, a.entries.Set(ctx, key, key))
}

func (a *tablesApp) has(ctx context.Context, key string) (bool, error) {
	if a.usesManyKeys {
		return a.readAmongMany(ctx, key)
	}
	value, err := a.entries.Get(ctx, key)
	if errors.Is(checked(a.t, err), replica.ErrNotFound) {
		return false, nil
	}
	if value == key && a.rooms != nil {
		return a.rooms.isFull(ctx, key)
	}
	return value == key, err
}

// fillLog overwrites its large value, so that only the log has it.
func (a *tablesApp) fillLog(ctx context.Context, key string) error {
	large := strings.Repeat("x", tableRetainBytes/3)
	return errors.Join(a.entries.Set(ctx, key, large), a.entries.Set(ctx, key, key))
}

func (a *tablesApp) extraStore() store { return &tablesApp{t: a.t, entries: a.extra} }

func (w *world) tables(node int) *tablesApp { return w.cluster.App(node).(*tablesApp) }

// verifyTables compares the checksums of all replicas, like "clusterkit verify".
func verifyTables(w *world) {
	report, err := replica.Verify(w.within(operationLimit), w.cluster.Node(w.anyNode()), nil)
	if err != nil || len(report.Findings) > 0 {
		w.fatalf("the verification of the replicas returned %+v, %v", report.Findings, err)
	}
}

// verifyTablesAndScans also compares the scans in both directions.
func verifyTablesAndScans(w *world) {
	verifyTables(w)
	forward, reverse := w.scanEntries(), w.scanEntries(replica.Reverse())
	slices.Reverse(reverse)
	if !slices.Equal(forward, reverse) {
		w.fatalf("a scan has %d keys, and a reverse scan has %d or another order", len(forward), len(reverse))
	}
}

func (w *world) scanEntries(options ...replica.ScanOption) (keys []string) {
	for key, err := range w.tables(w.anyNode()).entries.Keys(w.within(operationLimit), "", options...) {
		if err != nil {
			w.fatalf("the scan has failed: %v", err)
		}
		keys = append(keys, key)
	}
	return keys
}
