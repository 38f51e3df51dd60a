package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/memdb"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/store"
	"github.com/skshohagmiah/clusterkit/topology"
)

// halfway runs in the middle of each Save and Load of a node, and can make it fail or wait.
type halfway func(ctx context.Context, node int, method string, partition int) error

// shopDatabase has a Save and a Load that a restore can catch halfway.
type shopDatabase struct {
	memdb.DB
	halfway func(ctx context.Context, method string, partition int) error
}

// Save writes the rows in a random order, so parts of two outputs do not make a whole one.
func (d *shopDatabase) Save(ctx context.Context, partition int, to io.Writer) error {
	if err := d.halfway(ctx, "Save", partition); err != nil {
		return err
	}
	for key, value := range d.Partition(partition) {
		if err := json.NewEncoder(to).Encode([2]string{key, value}); err != nil {
			return err
		}
	}
	return nil
}

// Load is not atomic: halfway, the partition is empty.
func (d *shopDatabase) Load(ctx context.Context, partition int, from io.Reader) error {
	err := cmp.Or(d.Drop(ctx, partition), d.halfway(ctx, "Load", partition))
	for rows := json.NewDecoder(from); err == nil && rows.More(); {
		var row [2]string
		if err = rows.Decode(&row); err == nil {
			d.Set(partition, row[0], row[1])
		}
	}
	return err
}

type shopNode struct {
	store *store.Store
	stock *replica.Table[int]
}

// shopConfig says how a shop differs from one with four partitions, a store and no tables.
type shopConfig struct {
	nodes, partitions, minInSync int
	hash                         string
	canary                       string // the ID of a node that lacks the store
	hasTable, lacksStore         bool
}

// shop is a cluster with a store. Its commands reach only the node entry, as through a forwarded port.
type shop struct {
	*clustertest.Cluster[shopNode]
	t         *testing.T
	databases [5]shopDatabase
	halfway   atomic.Pointer[halfway]
	entry     atomic.Int32
	// beforeRequest, unless it is nil, runs before each request of a command.
	beforeRequest func()
}

func inParallelBubble(t *testing.T, test func(t *testing.T)) {
	t.Parallel()
	bubble.Test(t, test)
}

func newShop(t *testing.T, config shopConfig) *shop {
	s := &shop{t: t}
	for i := range s.databases {
		s.databases[i].halfway = func(ctx context.Context, method string, partition int) error {
			if f := s.halfway.Load(); f != nil {
				return (*f)(ctx, i, method, partition)
			}
			return nil
		}
	}
	s.Cluster = clustertest.NewCluster(t, config.nodes, func(node *clusterkit.ClusterKit) (app shopNode) {
		if config.hasTable {
			app.stock = replica.New[int](node, "stock", replica.Options{})
		}
		if !config.lacksStore && node.GetMyNodeID() != config.canary {
			var err error
			app.store, err = store.New(node, &s.databases[shopIndex(node.GetMyNodeID())], store.Options{})
			mustSucceed(t, err)
		}
		return app
	}, func(_ int, o *clusterkit.Options) {
		o.Config.PartitionCount, o.Config.Hash = cmp.Or(config.partitions, 4), config.hash
	})
	if config.minInSync > 0 {
		settings := clusterkit.Settings{MinInSyncReplicas: config.minInSync}
		mustSucceed(t, s.Node(0).Admin().Configure(t.Context(), settings))
	}
	return s
}

func shopIndex(nodeID string) int { return int(nodeID[len(nodeID)-1] - '0') }

func (s *shop) intercept(f halfway) { s.halfway.Store(&f) }

// holdOnce makes the first call that matches wait until its context ends or release is called. The channel gets the
// number of its node.
func (s *shop) holdOnce(matches func(node int, method string, partition int) bool) (_ <-chan int, release func()) {
	held, released := make(chan int, 1), make(chan struct{})
	var hasHeld atomic.Bool
	s.intercept(func(ctx context.Context, node int, method string, partition int) error {
		if matches(node, method, partition) && !hasHeld.Swap(true) {
			held <- node
			select {
			case <-released:
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	})
	return held, func() { close(released) }
}

func (s *shop) client() apiClient {
	client := apiClient{dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		if s.beforeRequest != nil {
			s.beforeRequest()
		}
		return s.Dial(ctx, fmt.Sprintf("10.0.0.%d:8080", s.entry.Load()+1))
	}}
	mustSucceed(s.t, client.Addr.UnmarshalText([]byte("localhost:8080")))
	return client
}

func execute(ctx context.Context, command runnable, stdin string) (output string, err error) {
	var out strings.Builder
	err = command.Run(&env{ctx: ctx, stdin: strings.NewReader(stdin), stdout: &out, stderr: io.Discard, now: time.Now})
	return out.String(), err
}

func (s *shop) backup() (file string, err error) {
	return execute(s.t.Context(), &backupCmd{apiClient: s.client()}, "")
}

func (s *shop) mustBackup() string {
	s.t.Helper()
	file, err := s.backup()
	mustSucceed(s.t, err)
	return file
}

func (s *shop) restore(ctx context.Context, file string, flags restoreCmd) (output string, err error) {
	flags.apiClient, flags.File = s.client(), "-"
	return execute(ctx, &flags, file)
}

func (s *shop) mustRestore(file string, flags restoreCmd) string {
	s.t.Helper()
	output, err := s.restore(s.t.Context(), file, flags)
	mustSucceed(s.t, err)
	return output
}

// startRestore runs a restore with --overwrite until it ends or interrupt is called. Both functions wait for it.
func (s *shop) startRestore(file string) (wait, interrupt func() error) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	var err error
	running.Go(func() { _, err = s.restore(ctx, file, restoreCmd{Overwrite: true}) })
	wait = func() error {
		running.Wait()
		cancel()
		return err
	}
	return wait, func() error {
		cancel()
		return wait()
	}
}

func (s *shop) topology() (newest *clusterkit.Topology) {
	for _, i := range s.Running() {
		if t := s.Node(i).Snapshot(); newest == nil || t.Version > newest.Version {
			newest = t
		}
	}
	return newest
}

func (s *shop) primaryOf(partition int) int {
	return shopIndex(s.topology().Partitions[partition].Primary)
}

// onPrimary calls f on one node after the other, until it has found the primary or ten seconds have passed.
func (s *shop) onPrimary(f func(node int) error) (err error) {
	for deadline := time.Now().Add(10 * time.Second); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		for _, i := range s.Running() {
			if err = f(i); !errors.Is(err, clusterkit.ErrNotPrimary) {
				return err
			}
		}
	}
	return err
}

func (s *shop) write(key, value string) error {
	return s.onPrimary(func(i int) error { return s.App(i).store.Write(s.t.Context(), key, []byte(value)) })
}

func (s *shop) read(key string) (value string, err error) {
	err = s.onPrimary(func(i int) error {
		return s.App(i).store.Read(s.t.Context(), key, func(partition int) error {
			value = s.databases[i].Partition(partition)[key]
			return nil
		})
	})
	return value, err
}

// fill writes the keys prefix0, prefix1 and so on, and returns them with their values.
func (s *shop) fill(prefix string, count, valueBytes int) map[string]string {
	s.t.Helper()
	rows := make(map[string]string)
	for i := range count {
		key := fmt.Sprint(prefix, i)
		rows[key] = key + strings.Repeat(".", valueBytes)
		mustSucceed(s.t, s.write(key, rows[key]))
	}
	return rows
}

// wantRows checks that the store serves exactly the rows, and that every in-sync replica has exactly its share.
func (s *shop) wantRows(want map[string]string) {
	s.t.Helper()
	shares := make(map[int]map[string]string)
	for key, value := range want {
		if got, err := s.read(key); got != value || err != nil {
			s.t.Fatalf("%s has %.20q and the error %v, want %.20q", key, got, err, value)
		}
		p, err := s.Node(s.Running()[0]).GetPartition(key)
		mustSucceed(s.t, err)
		if shares[p.Index] == nil {
			shares[p.Index] = make(map[string]string)
		}
		shares[p.Index][key] = value
	}
	for _, p := range s.topology().Partitions {
		for _, r := range p.Replicas {
			got := s.databases[shopIndex(r.Node)].Partition(p.Index)
			if r.State == clusterkit.ReplicaInSync && !maps.Equal(got, shares[p.Index]) {
				s.t.Fatalf("%s is in sync with other rows of %s: %d instead of %d",
					r.Node, p.ID, len(got), len(shares[p.Index]))
			}
		}
	}
}

// wantRefusals checks that no partition serves, and that health says so.
func (s *shop) wantRefusals(keys map[string]string) {
	s.t.Helper()
	for key := range keys {
		_, err := s.read(key)
		if !errors.Is(err, clusterkit.ErrUnavailable) || !strings.Contains(err.Error(), "clusterkit restore") {
			s.t.Fatalf("the read of %s returns %v, want ErrUnavailable with the fix", key, err)
		}
		if err := s.write(key, "too early"); !errors.Is(err, clusterkit.ErrUnavailable) {
			s.t.Fatalf("the write of %s returns %v, want ErrUnavailable", key, err)
		}
	}
	health := s.Node(s.Running()[0]).Health()
	if health.Status == topology.Healthy || !health.Has(topology.ProblemUnfinishedRestore) {
		s.t.Fatalf("got the health %+v, want an unfinished restore", health)
	}
}

// slowLoads makes each Load take some time, and fails the test if a node is suspended during one.
func (s *shop) slowLoads(d time.Duration) {
	s.intercept(func(ctx context.Context, node int, method string, _ int) error {
		if method == "Load" {
			wakeup.Sleep(ctx, d)
		}
		if health := s.Node(node).Health(); health.Has(topology.ProblemSuspended) {
			s.t.Errorf("a node is suspended: %+v", health)
		}
		return ctx.Err()
	})
}
