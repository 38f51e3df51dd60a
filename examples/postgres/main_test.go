//go:build postgres

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/kvload"
)

const partitions = 16

func TestPostgres_LosesNoWrite(t *testing.T) {
	t.Log("Starting three nodes, each with a PostgreSQL server. Clients write and delete keys, and check every read.")
	d := deploy(t)
	oldDump := d.servers["node-2"].dump()

	t.Log("Stopping node-2 cleanly, and starting it after it has missed writes.")
	must(t, d.Node("node-2").Stop())
	d.progress()
	must(t, d.Node("node-2").Start())
	d.settle()
	if catchUps, copies := d.transfers("node-2"); catchUps == 0 || copies > 0 {
		t.Fatalf("node-2 has made %v catch-ups and %v copies, want only catch-ups", catchUps, copies)
	}
	t.Log("  Its metrics show that it has fetched only the missed changes, and copied no partition.")

	t.Log("Killing node-1, and starting it after it has missed writes.")
	must(t, d.Node("node-1").Kill())
	d.progress()
	must(t, d.Node("node-1").Start())
	d.settle()

	t.Log("Killing the server of node-3, and starting it after the primary roles have moved.")
	must(t, d.servers["node-3"].Kill())
	must(t, d.Wait(d.ctx, "the roles to move", func(v cluster.Views) bool { return v.Replaced(d.Node("node-3")) }))
	d.progress()
	d.servers["node-3"].start()
	d.settle()

	for i, emptying := range emptyings {
		id := d.Nodes()[i%3].ID
		t.Logf("Emptying the database of %s with %s, while that node keeps running.", id, emptying.name)
		_, before := d.transfers(id)
		emptying.empty(d.servers[id])
		d.waitCopies(id, before+partitions)
		d.settle()
	}

	t.Log("Stopping node-2, restoring an old dump into its database, and starting it.")
	must(t, d.Node("node-2").Stop())
	d.servers["node-2"].restore(oldDump)
	must(t, d.Node("node-2").Start())
	d.waitCopies("node-2", partitions)
	d.settle()

	t.Log("Adding node-4.")
	_, err := d.StartNode(d.ctx)
	must(t, err)
	d.settle()

	t.Log("Stopping all nodes and servers cleanly, and starting them.")
	d.restartAll(syscall.SIGTERM)
	d.settle()

	t.Log("Killing all nodes and servers, and starting them.")
	d.restartAll(syscall.SIGKILL)
	d.settle()

	t.Log("Splitting every partition in two.")
	// The followers still copy in turn after the crash, and the cluster refuses or aborts a split during a copy.
	must(t, cluster.Poll(d.ctx, "the split", func() error {
		if doc, err := d.Topology(d.ctx); err != nil || len(cluster.Holders(doc)) == 2*partitions {
			return err
		}
		err := d.Post(d.ctx, "/partitions/split", map[string]int{"count": 2 * partitions})
		return cmp.Or(err, errors.New("it has not ended"))
	}))
	d.settle()
	d.verify()

	t.Log("As a control, changing the rows in a way that the nodes cannot notice.")
	must(t, cluster.Poll(d.ctx, "lost writes in the tables", func() error { // A late copy can undo the change.
		for _, s := range d.servers {
			s.exec("kv", "UPDATE kv SET value = 'wrong' WHERE key LIKE 'key-0-%'")
		}
		if err := d.compareTables(); !errors.Is(err, kvload.ErrLost) {
			return cmp.Or(err, errors.New("the tables pass"))
		}
		return nil
	}))
	if err := d.load.VerifyAll(d.ctx); !errors.Is(err, kvload.ErrLost) {
		t.Fatalf("got %v from the reads, want lost writes", err)
	}
	t.Log("  The same checks now find lost writes, as they should.")
}

func TestPostgres_RecoversFromAnOldDumpOnTheNodeThatStartsFirst(t *testing.T) {
	d := deploy(t)
	d.stopAllAndRestore("node-1")
	must(t, d.Node("node-1").Start())
	d.transfers("node-1") // It responds, so it has a head start.
	must(t, d.Node("node-2").Start())
	must(t, d.Node("node-3").Start())
	d.settle()
	d.verify()
}

// The node that stops last has the only in-sync replicas. The one before it has missed no write, because a write needs
// two replicas.
func TestPostgres_RecoversFromAnOldDumpOnTheNodeThatStoppedLast(t *testing.T) {
	d := deploy(t)
	d.stopAllAndRestore("node-3")
	must(t, d.Node("node-3").Start())
	must(t, d.Node("node-1").Start())
	must(t, d.Wait(d.ctx, "all partitions to be offline", func(v cluster.Views) bool {
		return v.Agree() && v.AllPartitions(func(p api.PartitionDocument) bool { return p.PrimaryNode == "" })
	}))
	must(t, d.Node("node-2").Start())
	d.settle()
	d.verify()
}

func TestPostgres_ALongKeyFailsOnlyItsOwnWrite(t *testing.T) {
	d := deploy(t)
	for _, n := range d.Nodes() {
		err := n.Do(d.ctx, http.MethodPut, cluster.KV, "/"+strings.Repeat("k", maxKeyBytes+1), "value", nil)
		if response, ok := errors.AsType[*cluster.StatusError](err); !ok || response.Status != http.StatusBadRequest {
			t.Errorf("got %.200v from %s, want status 400", err, n.ID)
		}
	}
	d.settle()
	d.verify()
}

func TestPostgres_AddsAColumnOneDatabaseAtATime(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	must(t, err)
	migration := regexp.MustCompile(`psql kv\$i -c "(.*)"`).FindSubmatch(readme)
	if migration == nil {
		t.Fatal("the README shows no migration")
	}
	d := deploy(t)
	// First node-2 lacks the column, and copies from node-1. Then it has the column, and copies from node-3.
	for _, id := range []string{"node-1", "node-2"} {
		t.Logf("Adding the column on %s, and emptying the database of node-2.", id)
		d.servers[id].exec("kv", string(migration[1]))
		_, before := d.transfers("node-2")
		d.servers["node-2"].exec("kv", "TRUNCATE kv")
		d.waitCopies("node-2", before+partitions)
		d.settle()
	}
	d.servers["node-3"].exec("kv", string(migration[1]))
	d.verify()
	for id, s := range d.servers {
		if got := s.query("SELECT DISTINCT city FROM kv"); got != "Paris" {
			t.Errorf("%s has the cities %q, want only Paris", id, got)
		}
	}
}

// deployment is a cluster of this program under load.
type deployment struct {
	*cluster.Cluster
	t       *testing.T
	ctx     context.Context    // ends at the test's timeout, or at the first wrong read
	servers map[string]*server // by node ID
	load    *kvload.Load
}

// deploy starts three nodes, their servers and the clients.
func deploy(t *testing.T) *deployment {
	program, err := cluster.Build(t.Context(), "examples/postgres")
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	d := &deployment{t: t, servers: map[string]*server{}}
	d.Cluster, err = cluster.New(ctx, program, cluster.Spec{Dir: t.TempDir(), Nodes: 3, Partitions: partitions,
		Prepare: func(n *cluster.Node) error {
			d.servers[n.ID] = startServer(t)
			n.Setenv("DATABASE_URL", d.servers[n.ID].url("kv"))
			return nil
		},
	})
	must(t, err)
	t.Cleanup(func() {
		d.Close()
		if t.Failed() {
			for _, n := range d.Nodes() {
				t.Logf("the log of %s:\n%s", n.ID, n.Output())
			}
		}
	})
	must(t, d.Form(ctx))
	must(t, d.WaitVoters(ctx, 3))
	d.ctx, d.load = kvload.Start(ctx, t, d.Cluster)
	d.settle()
	return d
}

func (d *deployment) progress() {
	d.t.Helper()
	must(d.t, d.load.Progress(d.ctx))
}

// settle waits until the clients make progress, and all replicas are in sync.
func (d *deployment) settle() {
	d.t.Helper()
	d.progress()
	must(d.t, d.WaitRecovered(d.ctx))
	d.t.Logf("  All replicas are in sync, after %d writes and as many correct reads.", d.load.Rounds())
}

// transfers returns how often a node has caught up with a partition, and how often it has copied one, since its start.
func (d *deployment) transfers(id string) (catchUps, copies float64) {
	d.t.Helper()
	must(d.t, cluster.Poll(d.ctx, "the metrics of "+id, func() error {
		metrics, err := d.Node(id).Metrics(d.ctx)
		catchUps, copies = metrics["clusterkit_store_catch_ups_total"], metrics["clusterkit_store_copies_total"]
		return err
	}))
	return catchUps, copies
}

func (d *deployment) waitCopies(id string, want float64) {
	d.t.Helper()
	must(d.t, cluster.Poll(d.ctx, id+" to copy its partitions", func() error {
		if _, copies := d.transfers(id); copies < want {
			return fmt.Errorf("it has made %v copies, want %v", copies, want)
		}
		return nil
	}))
}

// restartAll sends a signal to all nodes and then to all servers, waits for their exit, and starts them.
func (d *deployment) restartAll(signal syscall.Signal) {
	for _, n := range d.Nodes() {
		must(d.t, n.Signal(signal))
	}
	for _, n := range d.Nodes() {
		must(d.t, n.WaitExit(d.ctx))
		must(d.t, d.servers[n.ID].Terminate(signal, time.Minute))
	}
	for _, n := range d.Nodes() {
		d.servers[n.ID].start()
		must(d.t, n.Start())
	}
}

// stopAllAndRestore stops the three nodes in order, and restores an old dump into the database of one.
func (d *deployment) stopAllAndRestore(id string) {
	oldDump := d.servers[id].dump()
	d.progress()
	must(d.t, d.Node("node-1").Stop())
	d.progress()
	must(d.t, d.Node("node-2").Stop())
	must(d.t, d.Node("node-3").Stop())
	d.servers[id].restore(oldDump)
}

// verify stops the clients, and checks all keys.
func (d *deployment) verify() {
	d.t.Helper()
	d.load.Stop()
	must(d.t, d.load.VerifyAll(d.ctx))
	must(d.t, cluster.Poll(d.ctx, "equal replicas", d.compareTables))
	d.t.Log("Every replica's table has every acknowledged write, and no deleted key.")
}

// compareTables fails unless the replicas of each partition are equal, and the partitions together have exactly the
// acknowledged values. The clients' reads see only the primaries.
func (d *deployment) compareTables() error {
	doc, err := d.Topology(d.ctx)
	if err != nil {
		return err
	}
	tables := map[string]map[int]map[string]string{} // by node, partition and key
	for id, s := range d.servers {
		if tables[id], err = s.rows(d.ctx); err != nil {
			return err
		}
	}
	stored := map[string]string{}
	holders := cluster.Holders(doc)
	for partition := range len(holders) {
		ids := holders[fmt.Sprint("partition-", partition)]
		if len(ids) != d.Spec.Replicas {
			return fmt.Errorf("partition %d is on %v, want %d nodes", partition, ids, d.Spec.Replicas)
		}
		rows := tables[ids[0]][partition]
		maps.Copy(stored, rows)
		for id, table := range tables {
			switch holds := slices.Contains(ids, id); {
			case holds && !maps.Equal(table[partition], rows):
				return fmt.Errorf("partition %d differs between %s and %s", partition, ids[0], id)
			case !holds && len(table[partition]) > 0:
				return fmt.Errorf("%s has not dropped partition %d", id, partition)
			}
		}
	}
	if want := d.load.Values(); !maps.Equal(stored, want) {
		return fmt.Errorf("%w: the tables' %d rows differ from the clients' %d", kvload.ErrLost, len(stored), len(want))
	}
	return nil
}
