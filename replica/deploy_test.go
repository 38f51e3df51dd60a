package replica

import (
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// deployLab is a cluster whose nodes may run different programs.
type deployLab struct {
	*apiLab
	// program adds to the declarations of the next node that starts.
	program func(*clusterkit.ClusterKit)
}

func runDeploy(t *testing.T, test func(l *deployLab)) {
	l := &deployLab{program: withoutStock}
	runAPI(t, apiConfig{declare: func(node *clusterkit.ClusterKit) { l.program(node) }}, func(running *apiLab) {
		l.apiLab = running
		test(l)
	})
}

func withoutStock(*clusterkit.ClusterKit) {}

func withStock(options Options) func(*clusterkit.ClusterKit) {
	return func(node *clusterkit.ClusterKit) { New[int](node, "stock", options) }
}

// deploy restarts a node with another program.
func (l *deployLab) deploy(node int, program func(*clusterkit.ClusterKit)) error {
	if l.Running()[node] != nil {
		l.Stop(node)
	}
	l.program = program
	err := l.Try(node)
	if err == nil {
		l.Healthy()
	}
	return err
}

func (l *deployLab) dialStock() *Table[int] {
	stock, err := Dial[int](l.NewClient(), "stock", Options{})
	must(l.T, err)
	return stock
}

func (l *apiLab) operate(command fsm.Command) {
	l.T.Helper()
	must(l.T, attach.Of(l.kit(1)).Operate(l.ctx, command))
}

// prepareStock returns a command that creates the table "stock" without a declaration.
func (l *deployLab) prepareStock() fsm.Command {
	id := fmt.Sprint(l.kit(1).Snapshot().Version)
	stock := topology.Table{Name: "stock", Format: l.on(1).numbers.values.Codec.Format()}
	l.operate(fsm.BeginRestore{ID: id, Source: id, Tables: []topology.Table{stock}})
	l.operate(fsm.SealRestore{ID: id, Node: "node-1"})
	return fsm.PublishRestore{ID: id, SealedAt: raftState(l.kit(1)).Restore.SealedAt}
}

func (l *deployLab) wantTTL(table *Table[int], key string, want time.Duration) {
	l.T.Helper()
	if entry, err := table.GetEntry(l.ctx, key); err != nil || entry.TTL > want || entry.TTL < want/2 {
		l.T.Errorf("got %+v, %v; want the TTL %v", entry, err, want)
	}
}

func TestDeploy_RefusesAnotherCodecBeforeItWrites(t *testing.T) {
	runDeploy(t, func(l *deployLab) {
		must(l.T, l.deploy(3, withStock(Options{})))
		stock := l.dialStock()
		must(l.T, stock.Set(l.ctx, "tea", -20))
		// A Raft snapshot gives the node its routes before it registers.
		must(l.T, l.kit(3).CustomData().Set(l.ctx, "filler", make([]byte, 800<<10)))
		l.Await(time.Minute, "the node has a Raft snapshot", func() bool {
			snapshots, _ := filepath.Glob(filepath.Join(l.Dir(3), "snapshots/*/state.bin"))
			return len(snapshots) > 0
		})

		key := l.keyOn(1)
		var early sync.WaitGroup
		err := l.deploy(3, func(node *clusterkit.ClusterKit) {
			conflicting := New[int](node, "stock", Options{Codec: JSON})
			New[int](node, "added", Options{})
			early.Go(func() { wantError(l.T, conflicting.Set(l.ctx, key, 1), ErrUnavailable) })
		})
		early.Wait()
		wantError(l.T, err, clusterkit.ErrRefused)
		for _, text := range []string{`"stock"`, `"cbor"`, `"json"`, "new name"} {
			wantErrorText(l.T, err, text)
		}
		wantError(l.T, l.deploy(4, withStock(Options{Codec: JSON})), clusterkit.ErrRefused)
		if t := raftState(l.kit(1)); t.Table("added") != nil || len(t.Nodes) != 3 {
			l.T.Error("a refused node has changed the topology")
		}

		must(l.T, l.deploy(3, withStock(Options{})))
		l.wantNumber(&apiTables{numbers: stock}, "tea", -20)
		l.wantAbsent(&apiTables{numbers: stock}, key)
	})
}

// The versions of an account. The second would read every stored plan as empty, and the third has the fix.
type (
	account struct {
		Email string `json:"email"`
		Plan  string `json:"plan"`
	}
	retaggedAccount struct {
		Email string `json:"email"`
		Plan  string `json:"tier"`
	}
	pinnedAccount struct {
		Email string `json:"email"`
		Plan  string `json:"tier" cbor:"plan"`
	}
)

func withAccounts[V any](node *clusterkit.ClusterKit) { New[V](node, "accounts", Options{}) }

func TestDeploy_RefusesAFieldWithAnotherStoredName(t *testing.T) {
	runDeploy(t, func(l *deployLab) {
		must(l.T, l.deploy(3, withAccounts[account]))
		old, err := Dial[account](l.NewClient(), "accounts", Options{})
		must(l.T, err)
		must(l.T, old.Set(l.ctx, "ann", account{Plan: "paid"}))

		err = l.deploy(3, withAccounts[retaggedAccount])
		wantError(l.T, err, clusterkit.ErrRefused)
		wantErrorText(l.T, err, `tag it cbor:"plan"`)
		must(l.T, l.deploy(3, withAccounts[pinnedAccount]))

		retagged, err := Dial[retaggedAccount](l.NewClient(), "accounts", Options{})
		must(l.T, err)
		_, err = retagged.Get(l.ctx, "ann")
		wantError(l.T, err, ErrTypeMismatch)
		wantErrorText(l.T, err, `tag it cbor:"plan"`)

		pinned, err := Dial[pinnedAccount](l.NewClient(), "accounts", Options{})
		must(l.T, err)
		if got, err := pinned.Get(l.ctx, "ann"); err != nil || got.Plan != "paid" {
			l.T.Errorf("with the tag: got %+v, %v; want the plan \"paid\"", got, err)
		}
	})
}

func TestDeploy_AppliesTheRecordOnAllNodesThroughARollback(t *testing.T) {
	runDeploy(t, func(l *deployLab) {
		must(l.T, l.deploy(3, withStock(Options{TTL: time.Hour})), l.deploy(2, withStock(Options{TTL: time.Minute})))
		l.awaitBalance()
		if lines := l.Logged("WARN", "TTL is 1h0m0s in the table, but 1m0s in the program"); len(lines) != 1 {
			l.T.Errorf("got the warnings %q, want one", lines)
		}
		stock := l.dialStock()
		for node := 1; node <= 3; node++ {
			must(l.T, errorOfCall(stock.Update(l.ctx, l.keyOn(node), incrementNumber)))
			l.wantTTL(stock, l.keyOn(node), time.Hour)
		}
		add := Method(stock, "add", func(n *int, _ *KeyState, _ int) (int, error) { return *n, nil })
		key := l.keyOn(1)
		wantError(l.T, errorOfCall(add(l.ctx, key, 1)), ErrUnknownMethod)

		must(l.T, l.deploy(2, withoutStock), l.deploy(3, withoutStock))
		must(l.T, errorOfCall(stock.Update(l.ctx, key, incrementNumber)))
		l.wantNumber(&apiTables{numbers: stock}, key, 2)
	})
}

func TestDeploy_ARequestWaitsForTheCatalogOfItsSender(t *testing.T) {
	runDeploy(t, func(l *deployLab) {
		numbers := l.on(2).numbers
		key := protocol.Key{Table: "stock", Name: l.keyOn(2)}
		partition, err := numbers.Partition(key.Name)
		must(l.T, err)
		create := l.prepareStock()
		time.Sleep(time.Second) // All nodes apply the preparation.
		current := l.kit(2).Snapshot()
		request := protocol.Request{
			Op: protocol.OpGet, Keys: []protocol.Key{key},
			Partition: partition, PartitionCount: len(current.Partitions), TopologyVersion: current.Version + 1,
		}
		missing := request
		missing.Keys = []protocol.Key{{Table: "missing", Name: key.Name}}
		var response, refusal protocol.Response
		var calls sync.WaitGroup
		calls.Go(func() { numbers.service.HandleLocal(l.ctx, &request, &response) })
		calls.Go(func() { numbers.service.HandleLocal(l.ctx, &missing, &refusal) })
		synctest.Wait()
		l.operate(create)
		calls.Wait()
		if response.Status != protocol.StatusOK || refusal.Status != protocol.StatusRedirect {
			l.T.Errorf("got %+v for the new table, and %+v for a missing one", response, refusal)
		}
	})
}

func TestDeploy_AClientNoticesAnotherCodecUnderTheSameName(t *testing.T) {
	runDeploy(t, func(l *deployLab) {
		recreate := func(options Options) {
			must(l.T, l.deploy(3, withoutStock))
			l.operate(fsm.DropTable{Name: "stock"})
			must(l.T, l.deploy(3, withStock(options)))
		}
		must(l.T, l.deploy(3, withStock(Options{})))
		stock := l.dialStock()
		must(l.T, stock.Set(l.ctx, "tea", 1))
		recreate(Options{})
		must(l.T, stock.Set(l.ctx, "tea", 2))
		recreate(Options{Codec: JSON})
		wantError(l.T, stock.Set(l.ctx, "tea", 3), ErrTableDropped)
		wantError(l.T, stock.Set(l.ctx, "tea", 3), ErrTypeMismatch)
	})
}
