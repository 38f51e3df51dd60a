package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/backup/revert"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// warehouseTables has the tables "stock" and "orders" by name.
type warehouseTables map[string]*replica.Table[string]

// warehouse is a cluster in which a test makes bad writes, and lists them as an archive would.
// Its commands reach only node 0, which declares no table.
type warehouse struct {
	*clustertest.Cluster[warehouseTables]
	t         *testing.T
	formatter revert.Formatter
	lines     bytes.Buffer
	// listedCluster, unless it is empty, is the cluster that listDelete names.
	listedCluster string
	// onWrite, unless it is nil, runs before each request that writes. If it returns true, the response is lost.
	onWrite func() (losesResponse bool)
	// isUnreachable makes the command reach no node.
	isUnreachable atomic.Bool
}

func newWarehouse(t *testing.T) *warehouse {
	cluster := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) warehouseTables {
		lock.New(node, "locks")
		statemachine.New(node, "journal", openJournal)
		if shopIndex(node.GetMyNodeID()) == 0 {
			return nil
		}
		return warehouseTables{
			"stock":  replica.New[string](node, "stock", replica.Options{}),
			"orders": replica.New[string](node, "orders", replica.Options{}),
		}
	}, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = 4 })
	return &warehouse{Cluster: cluster, t: t}
}

func (w *warehouse) record(table string) *topology.Table {
	return attach.Of(w.Node(1)).Topology().Table(table)
}

func (w *warehouse) set(table, key, value string, options ...replica.WriteOption) {
	w.t.Helper()
	mustSucceed(w.t, w.App(1)[table].Set(w.t.Context(), key, value, options...))
}

// edit is a bad write of a row. An empty value deletes it.
type edit struct{ table, key, value string }

// entry returns nil for an empty value.
func (e edit) entry(ttl time.Duration) *tablebackup.Entry {
	if e.value == "" {
		return nil
	}
	return &tablebackup.Entry{Value: []byte(e.value), TTL: ttl, Remaining: ttl}
}

// damage commits the edits in one transaction, and lists them.
func (w *warehouse) damage(tag string, edits ...edit) {
	w.t.Helper()
	var changes []archive.RowChange
	var tables []string
	var revision uint64
	mustSucceed(w.t, replica.Transact(w.t.Context(), w.Node(1), tag, func(txn *replica.Txn) error {
		changes, tables = nil, nil
		for _, e := range edits {
			table := w.App(1)[e.table].In(txn)
			old, err := table.GetEntry(e.key)
			if err != nil && !errors.Is(err, replica.ErrNotFound) {
				return err
			}
			if e.value == "" {
				err = table.Delete(e.key)
			} else {
				err = table.Set(e.key, e.value, replica.WithTTL(0))
			}
			if err != nil {
				return err
			}
			tables = append(tables, e.table)
			changes = append(changes, archive.RowChange{
				Table: w.record(e.table), Key: []byte(e.key),
				OldRevision: old.Revision, Old: edit{value: old.Value}.entry(old.TTL), New: e.entry(0),
			})
		}
		return nil
	}, replica.ReturnRevision(&revision)))
	for _, change := range changes {
		change.Revision, change.TransactionTables = revision, tables
		w.lines.Write(w.formatter.FormatLine(change, nil))
	}
}

// listDelete lists a delete that has not happened. A revert with --unverified cannot tell.
func (w *warehouse) listDelete(record *topology.Table, key, value string, transactionTables ...string) {
	w.lines.Write(w.formatter.FormatLine(archive.RowChange{
		Table: record, Key: []byte(key), Old: edit{value: value}.entry(0), Revision: 1,
		ClusterID: w.listedCluster, TransactionTables: transactionTables,
	}, nil))
}

func (w *warehouse) want(rows ...edit) {
	w.t.Helper()
	for _, row := range rows {
		got, err := w.App(1)[row.table].Get(w.t.Context(), row.key)
		if got != row.value || errors.Is(err, replica.ErrNotFound) != (row.value == "") {
			w.t.Errorf("%s of %s is %.20q with the error %v, want %.20q", row.key, row.table, got, err, row.value)
		}
	}
}

// revertConn calls the warehouse's onWrite when a request with writes passes.
type revertConn struct {
	net.Conn
	onWrite       func() bool
	losesResponse atomic.Bool
}

func (c *revertConn) Write(b []byte) (int, error) {
	if c.onWrite != nil && bytes.Contains(b, []byte(`"writes":`)) {
		c.losesResponse.Store(c.onWrite())
	}
	return c.Conn.Write(b)
}

func (c *revertConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.losesResponse.Load() && bytes.Contains(b[:n], []byte(http.StatusText(http.StatusOK))) {
		return 0, io.ErrUnexpectedEOF
	}
	return n, err
}

// revert runs the command on all listed lines. The result is its standard output and its standard error, followed by
// its error.
func (w *warehouse) revert(command tableRevertCmd, wantCode int) (stdout, stderr string) {
	w.t.Helper()
	command.File, command.Unverified = "-", true // The lines have no trail.
	command.dial = func(ctx context.Context, _, _ string) (net.Conn, error) {
		if w.isUnreachable.Load() {
			return nil, errors.New("the network is down")
		}
		conn, err := w.Dial(ctx, "10.0.0.1:8080")
		return &revertConn{Conn: conn, onWrite: w.onWrite}, err
	}
	mustSucceed(w.t, command.Addr.UnmarshalText([]byte("localhost:8080")))
	var out, messages strings.Builder
	err := command.Run(&env{
		ctx: w.t.Context(), stdin: bytes.NewReader(w.lines.Bytes()), stdout: &out, stderr: &messages, now: time.Now,
	})
	code := exitOK
	if exit, ok := errors.AsType[exitError](err); ok {
		code = exit.code
	} else if err != nil {
		code = exitFailed
	}
	if code != wantCode {
		w.t.Fatalf("got exit %d with %q and %v, want exit %d", code, messages.String(), err, wantCode)
	}
	return out.String(), fmt.Sprint(messages.String(), err)
}

// leftKeys returns each key in a report with its reason.
func leftKeys(t *testing.T, report string) string {
	t.Helper()
	var keys []string
	for text := range strings.Lines(report) {
		var line struct{ Key, Left string }
		mustSucceed(t, json.Unmarshal([]byte(text), &line))
		keys = append(keys, line.Key+" "+line.Left)
	}
	slices.Sort(keys)
	return strings.Join(keys, ", ")
}

func TestTableRevert_TakesBackOnlyTheDamage(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		w := newWarehouse(t)
		w.set("stock", "{a}", "7")
		w.set("stock", "{b}\xff", "8", replica.WithTTL(time.Hour))
		w.set("stock", "{c}", "9")
		w.damage("a", edit{"stock", "{a}", "0"}, edit{"orders", "{a}1", "bad"})
		w.damage("a", edit{"stock", "{a}", "-1"})
		w.damage("b", edit{"stock", "{b}\xff", ""})
		w.damage("c", edit{"stock", "{c}", "0"}, edit{"orders", "{c}1", "bad"})
		w.set("stock", "{c}", "good")

		predicted, summary := w.revert(tableRevertCmd{DryRun: true}, exitIncomplete)
		wantContains(t, "the dry run", summary, "would revert 4 of 6")
		w.want(edit{"stock", "{a}", "-1"}, edit{"stock", "{b}\xff", ""})

		report, summary := w.revert(tableRevertCmd{}, exitIncomplete)
		wantContains(t, "the summary", summary, "Reverted 4 of 6", "1 overwritten", "--partial", "has left 2")
		if got := leftKeys(t, report); got != "{c} overwritten, {c}1 transaction_left" || report != predicted {
			t.Errorf("got the report %s, and from the dry run %s", report, predicted)
		}
		w.want(edit{"stock", "{a}", "7"}, edit{"orders", "{a}1", ""}, edit{"stock", "{b}\xff", "8"},
			edit{"stock", "{c}", "good"}, edit{"orders", "{c}1", "bad"})
		entry, err := w.App(1)["stock"].GetEntry(t.Context(), "{b}\xff")
		if err != nil || entry.TTL < 59*time.Minute || entry.TTL > time.Hour {
			t.Errorf("got %+v and %v, want a TTL of about an hour", entry, err)
		}

		_, summary = w.revert(tableRevertCmd{}, exitIncomplete)
		wantContains(t, "the second run", summary, "Reverted 0 of 6", "4 already reverted")

		w.lines = *bytes.NewBufferString(report)
		w.revert(tableRevertCmd{Partial: true}, exitIncomplete)
		w.want(edit{"stock", "{c}", "good"}, edit{"orders", "{c}1", ""})
	})
}

// The node merges the writes for one partition, so the others must survive the conflict of one.
func TestTableRevert_KeepsAWriteBetweenItsReadAndItsWrite(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		w := newWarehouse(t)
		for i := range 20 {
			key := fmt.Sprintf("{%d}", i)
			w.damage(fmt.Sprint(i), edit{"stock", key, "bad"}, edit{"orders", key + "1", "bad"})
		}
		w.onWrite = func() bool {
			if err := w.App(1)["stock"].Set(t.Context(), "{7}", "bad"); err != nil { // Only the revision differs.
				t.Error(err)
			}
			return false
		}
		report, _ := w.revert(tableRevertCmd{}, exitIncomplete)
		if got := leftKeys(t, report); got != "{7} rewritten, {7}1 transaction_left" {
			t.Errorf("got %s", got)
		}
		for i := range 20 {
			want := map[int]string{7: "bad"}[i]
			w.want(edit{"stock", fmt.Sprintf("{%d}", i), want}, edit{"orders", fmt.Sprintf("{%d}1", i), want})
		}
	})
}

// The orders share a counter, and need two writes. The second depends on the revision in the lost response.
func TestTableRevert_SurvivesLostResponses(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		w := newWarehouse(t)
		w.set("stock", "{a}", "good")
		for batch := range 3 {
			edits := []edit{{"stock", "{a}", fmt.Sprint(batch)}}
			for i := range 400 {
				edits = append(edits, edit{"orders", fmt.Sprintf("{a}%d-%d", batch, i), "bad"})
			}
			w.damage("a", edits...)
		}
		var attempts atomic.Int32
		w.onWrite = func() bool { return attempts.Add(1) > 0 }
		_, summary := w.revert(tableRevertCmd{}, exitOK)
		wantContains(t, "the summary", summary, "Reverted 1,203 of 1,203")
		w.want(edit{"stock", "{a}", "good"}, edit{"orders", "{a}0-0", ""}, edit{"orders", "{a}2-399", ""})
		if attempts.Load() != 2 {
			t.Errorf("got %d attempts, want one for each write", attempts.Load())
		}
	})
}

func TestTableRevert_ContinuesThroughAFailover(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		w := newWarehouse(t)
		var want []edit
		for i := range 20 {
			want = append(want, edit{"stock", fmt.Sprintf("{%d}", i), "good"})
			w.set("stock", want[i].key, "good")
			w.damage(fmt.Sprint(i), edit{"stock", want[i].key, "bad"})
		}
		w.onWrite = func() bool {
			w.Partition(2)
			return false
		}
		w.revert(tableRevertCmd{}, exitOK)
		w.want(want...)
	})
}

func TestTableRevert_CanBeRepeatedAfterAnInterruption(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		w := newWarehouse(t)
		for i := range 5000 {
			w.listDelete(w.record("stock"), fmt.Sprint(i), "good", "stock")
		}
		w.onWrite = func() bool {
			w.isUnreachable.Store(true)
			return true
		}
		_, message := w.revert(tableRevertCmd{}, exitFailed)
		wantContains(t, "the error", message, "Up to 5,000 of the 5,000 changes remain", "run the same command again")
		w.onWrite = nil
		w.isUnreachable.Store(false)
		_, summary := w.revert(tableRevertCmd{}, exitOK)
		wantContains(t, "the summary", summary, "Reverted 904 of 5,000", "4,096 already reverted")
		w.want(edit{"stock", "0", "good"}, edit{"stock", "999", "good"})
	})
}

func TestTableRevert_NeedsPartialForATransactionAboveOneWrite(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		w := newWarehouse(t)
		large := strings.Repeat("x", 1<<20)
		for i := range 4 {
			w.listDelete(w.record("stock"), fmt.Sprint("{a}", i), large, slices.Repeat([]string{"stock"}, 4)...)
		}
		_, summary := w.revert(tableRevertCmd{}, exitIncomplete)
		wantContains(t, "the summary", summary, "4 too_large", "--partial")
		w.want(edit{"stock", "{a}0", ""})
		w.revert(tableRevertCmd{Partial: true}, exitOK)
		w.want(edit{"stock", "{a}0", large}, edit{"stock", "{a}3", large})
	})
}

func TestTableRevert_RefusesBeforeAnyChange(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		w := newWarehouse(t)
		for want, list := range map[string]func(){
			"holds locks":          func() { w.listDelete(w.record("locks"), "k", "v", "locks") },
			"--table journal --as": func() { w.listDelete(w.record("journal"), "k", "v", "journal") },
			`no table "gone"`:      func() { w.listDelete(&topology.Table{Name: "gone"}, "k", "v", "gone") },
			"with another type":    func() { w.listDelete(&topology.Table{Name: "orders"}, "k", "v", "orders") },
			`the tables ["orders"], or pass --partial`: func() {
				w.listDelete(w.record("stock"), "{k}", "v", "stock", "orders")
			},
			"from cluster staging": func() {
				w.listedCluster = "staging"
				w.listDelete(w.record("stock"), "k", "v", "stock")
			},
		} {
			w.lines.Reset()
			w.listedCluster = ""
			w.listDelete(w.record("stock"), "first", "v", "stock")
			list()
			for _, dryRun := range []bool{true, false} {
				_, message := w.revert(tableRevertCmd{DryRun: dryRun}, exitFailed)
				wantContains(t, "the error", message, want)
			}
			w.want(edit{"stock", "first", ""})
		}

		// The node does not rely on a read having come first.
		body, err := json.Marshal(map[string]any{"store": topology.TableStore, "revert": tablebackup.RevertRequest{
			Formats: map[string]uint32{"locks": w.record("locks").FormatID},
			Writes:  []tablebackup.RevertWrite{{{Row: tablebackup.Row{Table: "locks", Key: []byte("k")}}}},
		}})
		mustSucceed(t, err)
		client := apiClient{dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return w.Dial(ctx, "10.0.0.1:8080")
		}}
		mustSucceed(t, client.Addr.UnmarshalText([]byte("localhost:8080")))
		err = client.post(t.Context(), "backup", json.RawMessage(body), new(any))
		wantContains(t, "the error", fmt.Sprint(err), "holds locks")
	})
}

func TestTableRevert_NeedsTheRightsOfARestore(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	const tokenPrefix = "the-token-of-the-role-"
	everything := []clusterkit.Grant{{Table: "*", Write: true}}
	roles := []clusterkit.ClientRole{
		{Name: "writer", Grants: everything},
		{Name: "on-call", Operate: true, Grants: []clusterkit.Grant{{Table: "*"}}},
		{Name: "admin", Operate: true, Grants: everything},
	}
	for i, role := range roles {
		roles[i].Tokens = []string{tokenPrefix + role.Name}
	}
	var notes *replica.Table[string]
	node := startNode(t, clusterkit.Options{
		NodeID: "node-1", Config: &clusterkit.Config{PartitionCount: 2, ReplicationFactor: 1},
		Security: clusterkit.Security{Roles: roles},
	}, func(node *clusterkit.ClusterKit) { notes = replica.New[string](node, "notes", replica.Options{}) })
	mustSucceed(t, node.WaitReady(ctx))
	var w warehouse
	w.listDelete(attach.Of(node).Topology().Table("notes"), "k", "text", "notes")
	file := filepath.Join(t.TempDir(), "changes")
	mustSucceed(t, os.WriteFile(file, w.lines.Bytes(), 0o600))
	for _, role := range roles {
		code, _, stderr := runCLI(ctx, "table", "revert", file, "--unverified",
			"--addr", node.Snapshot().Node("node-1").IP, "--token", role.Tokens[0])
		_, err := notes.Get(ctx, "k")
		isAllowed, isDenied := role.Name == "admin", strings.Contains(stderr, "may not")
		if (code == exitOK) != isAllowed || (err == nil) != isAllowed || isDenied == isAllowed {
			t.Errorf("%s: got exit %d and %q, and then %v from the row", role.Name, code, stderr, err)
		}
	}
}
