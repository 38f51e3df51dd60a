package engines

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/examples/sqlite/ledger"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

type (
	machine  = statemachine.Machine[ledger.Change, ledger.Result]
	proposer = *statemachine.Proposer[ledger.Change, ledger.Result]
)

func TestSQLite_KeepsReplicasEqual(t *testing.T) {
	read := func(l *ledger.Ledger) (Accounts, error) { return ReadAccounts(l.DB) }
	testLifecycle(t, ledger.Open, read)
}

func TestBadger_KeepsReplicasEqual(t *testing.T) {
	testLifecycle(t, openBadger, (*badgerLedger).accounts)
}

// testLifecycle changes the cluster under load. The clients check every result, and the test then checks every replica.
func testLifecycle[M machine](t *testing.T, open func(string) (M, error), read func(M) (Accounts, error)) {
	machines := &openMachines[M]{open: open, read: read, byDir: make(map[string]M)}
	cluster := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) proposer {
		// With so short a log, the commands of one step do not fit, and a new replica needs a snapshot.
		return &statemachine.New(node, "ledger", machines.openAndRecord,
			statemachine.WithRetainBytes(1<<10), statemachine.WithVersion(ledger.LatestVersion)).Proposer
	})
	load := startLoad(func(ctx context.Context, tenant, key string, change ledger.Change) (ledger.Result, error) {
		return cluster.App(rand.IntN(3)).Propose(ctx, tenant, change, statemachine.WithIdempotencyKey(key))
	})
	defer load.Stop()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	finishStep := func(name string) {
		t.Helper()
		cluster.WaitHealthy()
		check(load.Await(300))
		t.Logf("%s: %d changes", name, load.Acknowledged())
	}
	check(load.Await(1000))

	check(cluster.Start(3, 4))
	finishStep("two nodes have joined")
	for _, node := range []int{3, 4} {
		if !machines.hasReceivedSnapshot(cluster.DataDir(node)) {
			t.Errorf("node %d has joined without a snapshot", node)
		}
	}

	for node := range 3 {
		check(cluster.Stop(node))
		check(load.Await(100))
		cluster.Restart(node)
		finishStep(fmt.Sprint("restarted node ", node))
	}
	for node := 2; node < 5; node++ {
		cluster.Kill(node)
		check(load.Await(100))
		cluster.Restart(node)
		finishStep(fmt.Sprint("killed node ", node))
	}

	check(Retry(func() error {
		err := cluster.Node(0).Admin().SplitPartitions(t.Context(), 12)
		if !errors.Is(err, clusterkit.ErrConflict) { // Under load, the planner may begin a move at any time.
			check(err)
		}
		return err
	}))
	// The machines divide their states after SplitPartitions has returned, so this kill may interrupt one.
	cluster.Restart(1)
	finishStep("split")

	if lost := load.WithoutResult(); lost > 0 {
		t.Errorf("%d changes have lost their result, although only one node has failed at a time", lost)
	}

	cluster.Restart(0, 1, 2, 3, 4)
	finishStep("killed all nodes")

	acknowledged, err := load.Stop()
	check(err)
	cluster.WaitHealthy()
	// A follower applies a command shortly after the primary has acknowledged it. A real difference stays.
	check(Retry(func() error { return machines.compare(cluster, acknowledged) }))
	report, err := replica.Verify(t.Context(), cluster.Node(0), nil)
	if err != nil || len(report.Findings) > 0 {
		t.Errorf("Verify returned %+v and %v, want no findings", report.Findings, err)
	}
}

// openMachines lets a test look into the machines of all replicas, which Read does only for primaries.
type openMachines[M machine] struct {
	open func(dir string) (M, error)
	read func(M) (Accounts, error)

	mu    sync.Mutex
	byDir map[string]M // has the last machine that was opened in each directory
	// snapshots are the directories that had commands when they were first opened.
	snapshots []string
}

func (o *openMachines[M]) openAndRecord(dir string) (M, error) {
	opened, err := o.open(dir)
	if err != nil {
		return opened, err
	}
	applied, err := opened.Applied()
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, isKnown := o.byDir[dir]; !isKnown && applied > 0 {
		o.snapshots = append(o.snapshots, dir)
	}
	o.byDir[dir] = opened
	return opened, err
}

func (o *openMachines[M]) hasReceivedSnapshot(dataDir string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, dir := range o.snapshots {
		if strings.HasPrefix(dir, dataDir+string(filepath.Separator)) {
			return true
		}
	}
	return false
}

func (o *openMachines[M]) readReplica(dataDir string, partition int) (Accounts, error) {
	dir, err := StateDir(dataDir, partition)
	if err != nil {
		return nil, err
	}
	o.mu.Lock()
	opened, ok := o.byDir[dir]
	o.mu.Unlock()
	if !ok {
		return nil, fmt.Errorf("no machine has opened %s", dir)
	}
	return o.read(opened)
}

// compare checks that all three replicas of each partition have exactly its acknowledged entries.
func (o *openMachines[M]) compare(
	cluster *clustertest.Cluster[proposer], acknowledged map[string]Amounts,
) error {
	for _, p := range cluster.Node(0).Snapshot().Partitions {
		tenants := make(map[string]Amounts)
		for tenant, amounts := range acknowledged {
			home, err := cluster.Node(0).GetPartition(tenant)
			if err != nil {
				return err
			}
			if home.Index == p.Index {
				tenants[tenant] = amounts
			}
		}
		replicas := make(map[string]Accounts)
		for node := range cluster.Len() {
			if id := fmt.Sprint("node-", node); p.Replica(id) != nil {
				accounts, err := o.readReplica(cluster.DataDir(node), p.Index)
				if err != nil {
					return err
				}
				replicas[id] = accounts
			}
		}
		if len(replicas) != 3 {
			return fmt.Errorf("%s has %d replicas, want 3", p.ID, len(replicas))
		}
		if err := Compare(tenants, replicas); err != nil {
			return fmt.Errorf("%s: %w", p.ID, err)
		}
	}
	return nil
}
