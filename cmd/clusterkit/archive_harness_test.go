package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// tally is a state machine that keeps the last command of each key, with its index and its time.
type tally struct {
	Last  uint64
	Marks map[string]mark
}

type mark struct {
	Value int
	Index uint64
	Time  int64
}

func openTally(dir string) (*tally, error) {
	m := &tally{Marks: make(map[string]mark)}
	saved, err := os.ReadFile(filepath.Join(dir, "tally"))
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil
	}
	return m, cmp.Or(err, json.Unmarshal(saved, m))
}

func (m *tally) Applied() (uint64, error) { return m.Last, nil }
func (m *tally) Close() error             { return nil }

func (m *tally) Apply(c statemachine.Command[int]) (mark, error) {
	m.Last, m.Marks[c.Key] = c.Index, mark{Value: c.Value, Index: c.Index, Time: c.Time.UnixNano()}
	return m.Marks[c.Key], nil
}

func (m *tally) Snapshot() func(string) error {
	saved, err := json.Marshal(m)
	return func(dir string) error { return cmp.Or(err, os.WriteFile(filepath.Join(dir, "tally"), saved, 0o600)) }
}

func (m *tally) Checksum() (uint64, error) {
	saved, err := json.Marshal(m.Marks)
	return uint64(crc32.ChecksumIEEE(saved)), err
}

func (m *tally) Prune(keep func(string) bool) error {
	maps.DeleteFunc(m.Marks, func(key string, _ mark) bool { return !keep(key) })
	return nil
}

// depotNode has two tables, which share transactions, and a state machine.
type depotNode struct {
	stock, audit *replica.Table[int]
	notes        *replica.Table[string]
	tally        *statemachine.Set[*tally, int, mark]
}

// depot is a cluster of three nodes with an archiver, in virtual time.
type depot struct {
	*clustertest.Cluster[depotNode]
	t   *testing.T
	dir string
	// isForwarded makes the commands reach only node 0, as through a forwarded port.
	isForwarded bool
	// lacksMachine makes the nodes that start omit the state machine.
	lacksMachine atomic.Bool
	// clockOffset is by how much the archiver's clock is ahead.
	clockOffset atomic.Int64
	// isUnplugged makes the archiver's host lose its network.
	isUnplugged  atomic.Bool
	stopArchiver func()
	log          lockedText
}

type lockedText struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedText) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *lockedText) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

const depotPartitions = 4

// newDepot starts the cluster, but not the archiver. Each node keeps 1 MiB of its logs in memory, and 8 on disk.
func newDepot(t *testing.T, nodes, partitions int, prepare ...func(*depot)) *depot {
	d := &depot{t: t, dir: filepath.Join(t.TempDir(), "archive"), stopArchiver: func() {}}
	for _, f := range prepare {
		f(d)
	}
	d.Cluster = clustertest.NewCluster(t, nodes, func(node *clusterkit.ClusterKit) (app depotNode) {
		mustSucceed(t, replica.Configure(node, replica.NodeOptions{RetainBytes: 1 << 20, CatchUpBytes: 8 << 20}))
		app.stock = replica.New[int](node, "stock", replica.Options{})
		app.audit = replica.New[int](node, "audit", replica.Options{})
		app.notes = replica.New[string](node, "notes", replica.Options{})
		if !d.lacksMachine.Load() {
			app.tally = statemachine.New(node, "tally", openTally)
		}
		return app
	}, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = partitions })
	t.Cleanup(func() {
		d.stopArchiver()
		if t.Failed() && d.log.String() != "" {
			t.Logf("the archiver's log:\n%s", d.log.String())
		}
	})
	return d
}

func (d *depot) client() apiClient {
	const first = "10.0.0.1:8080"
	client := apiClient{dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
		if d.isUnplugged.Load() {
			return nil, errors.New("the network is down")
		}
		if d.isForwarded {
			addr = first
		}
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		return d.Dial(ctx, addr)
	}}
	addr := first
	if d.isForwarded {
		addr = "localhost:8080"
	}
	mustSucceed(d.t, client.Addr.UnmarshalText([]byte(addr)))
	return client
}

// now is the archiver's clock.
func (d *depot) now() time.Time { return time.Now().Add(time.Duration(d.clockOffset.Load())) }

func (d *depot) startArchiver() { d.startArchiverWith(d.client()) }

func (d *depot) startArchiverWith(client apiClient) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	command := &backupCmd{apiClient: client, Follow: d.dir}
	running.Go(func() {
		if err := command.Run(&env{ctx: ctx, stderr: &d.log, now: d.now}); err != nil {
			d.t.Errorf("the archiver has failed: %v", err)
		}
	})
	d.stopArchiver = func() {
		cancel()
		running.Wait()
	}
}

// crashArchiver leaves the files as a power failure would: the last one is open, and ends within a round.
func (d *depot) crashArchiver() {
	before := readFiles(d.t, d.dir)
	d.stopArchiver()
	mustSucceed(d.t, errors.Join(os.RemoveAll(d.dir), os.Mkdir(d.dir, 0o700)))
	for name, content := range before {
		if strings.HasSuffix(name, ".open") {
			content = content[:len(content)-3]
		}
		mustSucceed(d.t, os.WriteFile(filepath.Join(d.dir, name), []byte(content), 0o600))
	}
}

func readFiles(t *testing.T, dir string) map[string]string {
	entries, err := os.ReadDir(dir)
	mustSucceed(t, err)
	files := make(map[string]string)
	for _, entry := range entries {
		if content, err := os.ReadFile(filepath.Join(dir, entry.Name())); !errors.Is(err, fs.ErrNotExist) {
			mustSucceed(t, err)
			files[entry.Name()] = string(content)
		}
	}
	return files
}

// awaitArchive waits until the present can be restored, and returns it.
func (d *depot) awaitArchive() time.Time {
	d.t.Helper()
	var err error
	for began := d.now(); d.now().Sub(began) < 2*time.Minute; time.Sleep(250 * time.Millisecond) {
		var index *archive.Index
		var latest time.Time
		if index, err = archive.Open(d.dir); err == nil {
			latest, err = index.Timeline().Latest()
		}
		if latest.After(began) {
			return latest
		}
	}
	d.t.Fatalf("the archive does not reach the present: %v", err)
	return time.Time{}
}

func (d *depot) verify() (document archiveDocument, err error) {
	output, err := execute(d.t.Context(), &verifyBackupCmd{File: d.dir, outputFlags: outputFlags{JSON: true}}, "")
	if output != "" {
		mustSucceed(d.t, json.Unmarshal([]byte(output), &document))
	}
	return document, err
}

func (d *depot) mustVerify() archiveDocument {
	d.t.Helper()
	document, err := d.verify()
	mustSucceed(d.t, err)
	return document
}

// restore restores a moment of the archive in dir into this cluster.
func (d *depot) restore(dir string, at time.Time, flags restoreCmd) (output string, err error) {
	flags.apiClient, flags.File, flags.At = d.client(), dir, timeFlag{absolute: at}
	return execute(d.t.Context(), &flags, "")
}

func (d *depot) app() depotNode { return d.App(d.Running()[0]) }

func scanAll[V any](t *testing.T, table *replica.Table[V]) map[string]V {
	t.Helper()
	rows := make(map[string]V)
	for entry, err := range table.Scan(t.Context(), "") {
		mustSucceed(t, err)
		rows[entry.Key] = entry.Value
	}
	return rows
}

func (d *depot) markOf(key string) (found mark) {
	d.t.Helper()
	var err error
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		for _, i := range d.Running() {
			err = d.App(i).tally.Read(d.t.Context(), key, func(m *tally) error {
				found = m.Marks[key]
				return nil
			})
			if err == nil {
				return found
			}
		}
	}
	d.t.Fatalf("read the mark of %s: %v", key, err)
	return found
}

// overflowLog writes more to the partition of a hash tag than its replicas keep.
func (d *depot) overflowLog(tag string) {
	for i := range 40 {
		mustSucceed(d.t, d.app().notes.Set(d.t.Context(), "{"+tag+"}", fmt.Sprint(i, strings.Repeat(".", 256<<10))))
	}
}

// clientWrite is what a client has seen of one write. The value 0 deletes.
type clientWrite struct {
	value int
	// began and acknowledged are by the archiver's clock. acknowledged is zero if the client has never got a result.
	began, acknowledged time.Time
	mark                mark
}

// clientRecord has the writes of each key in order. The keys of transactions start with "{", and are in both tables.
// Those of the state machine start with "m".
type clientRecord struct {
	mu     sync.Mutex
	writes map[string][]*clientWrite
	stop   func()
}

// startClients starts six clients with six keys each. Each pauses for up to maxPause, and repeats a failed write.
func (d *depot) startClients(maxPause time.Duration) *clientRecord {
	client := d.Client()
	stock, stockErr := replica.Dial[int](client, "stock", replica.Options{})
	audit, auditErr := replica.Dial[int](client, "audit", replica.Options{})
	machine, machineErr := statemachine.Dial[int, mark](client, "tally")
	mustSucceed(d.t, errors.Join(stockErr, auditErr, machineErr))
	send := func(ctx context.Context, key string, w *clientWrite) (err error) {
		switch {
		case key[0] == 'm':
			w.mark, err = machine.Propose(ctx, key, w.value, statemachine.WithIdempotencyKey(fmt.Sprint(w.value)))
			return err
		case key[0] == '{':
			return replica.Transact(ctx, client, key[1:len(key)-1], func(txn *replica.Txn) error {
				return errors.Join(stock.In(txn).Set(key, w.value), audit.In(txn).Set(key, w.value))
			})
		case w.value == 0:
			return stock.Delete(ctx, key)
		}
		return stock.Set(ctx, key, w.value)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	record := &clientRecord{writes: make(map[string][]*clientWrite), stop: func() { cancel(); running.Wait() }}
	d.t.Cleanup(record.stop)
	for number := range 6 {
		running.Go(func() {
			for value := 1; wakeup.Sleep(ctx, rand.N(maxPause)); value++ {
				form := []string{"k%d-%d", "{%d-%d}", "m%d-%d"}[rand.N(3)]
				key, w := fmt.Sprintf(form, number, rand.N(2)), &clientWrite{value: value, began: d.now()}
				if key[0] == 'k' && rand.N(4) == 0 {
					w.value = 0
				}
				record.mu.Lock()
				record.writes[key] = append(record.writes[key], w)
				record.mu.Unlock()
				for w.acknowledged.IsZero() && ctx.Err() == nil {
					if send(ctx, key, w) == nil {
						w.acknowledged = d.now()
					} else {
						wakeup.Sleep(ctx, 20*time.Millisecond)
					}
				}
			}
		})
	}
	return record
}

// check compares a restored cluster with the record, whose clients must have stopped. It returns by how long the
// oldest missing write was acknowledged before the moment.
func (r *clientRecord) check(restored *depot, at time.Time) (loss time.Duration) {
	t := restored.t
	t.Helper()
	stock, audit := scanAll(t, restored.app().stock), scanAll(t, restored.app().audit)
	for key := range stock {
		if r.writes[key] == nil {
			t.Fatalf("at %v: no client has written %s", at, key)
		}
	}
	for key, writes := range r.writes {
		got := clientWrite{value: stock[key]}
		if key[0] == 'm' {
			got.mark = restored.markOf(key)
			got.value = got.mark.Value
		} else if key[0] == '{' && audit[key] != stock[key] {
			t.Fatalf("at %v: %s has %d in one table and %d in the other", at, key, stock[key], audit[key])
		}
		last := -1 // the newest write that had begun and that explains the value
		for i, w := range writes {
			if !w.began.After(at) && w.value == got.value && (w.acknowledged.IsZero() || w.mark == got.mark) {
				last = i
			}
		}
		if last < 0 && got.value != 0 {
			t.Fatalf("at %v: %s has %+v, which no client had begun to write", at, key, got)
		}
		if next := last + 1; next < len(writes) && !writes[next].acknowledged.IsZero() {
			if loss = max(loss, at.Sub(writes[next].acknowledged)); loss > archive.MaxLoss {
				t.Fatalf("at %v: %s has %d, and lacks %+v", at, key, got.value, *writes[next])
			}
		}
	}
	return loss
}

func inPeriods(periods []archive.Period, at time.Time) bool {
	return slices.ContainsFunc(periods, func(p archive.Period) bool { return !at.Before(p.From) && !at.After(p.To) })
}
