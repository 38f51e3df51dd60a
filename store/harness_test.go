package store_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/memdb"
	"github.com/skshohagmiah/clusterkit/store"
	"github.com/skshohagmiah/clusterkit/topology"
)

var errBroken = errors.New("the database is broken")

// database has the faults that these tests share as its methods.
type database struct{ memdb.DB }

// setup says how a lab differs from three durable nodes with all optional methods.
type setup struct {
	nodes, partitions int
	onlyFourMethods   bool
	isVolatile        bool
	options           store.Options
	// beforeStart may use a node after store.New.
	beforeStart func(*clusterkit.ClusterKit)
}

// lab is a cluster in virtual time. It remembers the acknowledged writes, and checks all replicas at the end.
type lab struct {
	*clustertest.Cluster[*store.Store]
	t         *testing.T
	databases [5]database

	mu     sync.Mutex
	values map[string]string // only of the keys whose last write was acknowledged
	failed int
}

func run(t *testing.T, s setup, test func(t *testing.T, l *lab)) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		l := &lab{t: t, values: make(map[string]string)}
		options := []clustertest.Option{func(_ int, o *clusterkit.Options) {
			o.Config.PartitionCount = cmp.Or(s.partitions, o.Config.PartitionCount)
		}}
		if s.isVolatile {
			options = append(options, clustertest.Volatile)
		}
		l.Cluster = clustertest.NewCluster(t, max(s.nodes, 3), func(node *clusterkit.ClusterKit) *store.Store {
			var backend store.Backend = &l.databases[indexOf(node.GetMyNodeID())]
			if s.onlyFourMethods {
				backend = struct{ store.Backend }{backend}
			}
			options := s.options
			options.InDataDir = s.onlyFourMethods // Those tests keep the database and DataDir together.
			replicated, err := store.New(node, backend, options)
			if err != nil {
				t.Error(err)
			}
			if s.beforeStart != nil {
				s.beforeStart(node)
			}
			return replicated
		}, options...)
		time.Sleep(time.Minute + time.Second) // A new cluster takes shortcuts.
		for i := range l.databases {
			l.databases[i].Loads.Store(0)
		}
		test(t, l)
		l.awaitHealth()
		l.awaitEquality(time.Minute)
		l.checkReplicas()
	})
}

func indexOf(nodeID string) int { return int(nodeID[len(nodeID)-1] - '0') }

// latest returns the newest topology of a running node.
func (l *lab) latest() (newest *clusterkit.Topology) {
	for _, i := range l.Running() {
		if t := l.Node(i).Snapshot(); newest == nil || t.Version > newest.Version {
			newest = t
		}
	}
	return newest
}

func (l *lab) partitionOf(key string) int {
	p, err := l.Node(l.Running()[0]).GetPartition(key)
	if err != nil {
		l.t.Fatal(err)
	}
	return p.Index
}

// keyIn returns a key of a partition that begins with prefix.
func (l *lab) keyIn(partition int, prefix string) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint(prefix, i); l.partitionOf(key) == partition {
			return key
		}
	}
}

// roles returns the primary and a follower of a partition.
func (l *lab) roles(partition int) (primary, follower int) {
	p := l.latest().Partitions[partition]
	i := slices.IndexFunc(p.Replicas, func(r topology.Replica) bool { return r.Node != p.Primary })
	return indexOf(p.Primary), indexOf(p.Replicas[i].Node)
}

// writeOnPrimary makes one attempt, on the primary that the newest topology names.
func (l *lab) writeOnPrimary(ctx context.Context, key, value string) error {
	var newest *clusterkit.Partition
	for _, i := range l.Running() {
		if p, err := l.Node(i).GetPartition(key); err == nil && (newest == nil || p.Epoch > newest.Epoch) {
			newest = p
		}
	}
	if newest == nil || newest.Primary == "" {
		return clusterkit.ErrNotPrimary
	}
	return l.App(indexOf(newest.Primary)).Write(ctx, key, []byte(value))
}

// write follows the primary role for up to three seconds.
func (l *lab) write(key, value string) error {
	ctx, cancel := context.WithTimeout(l.t.Context(), 3*time.Second)
	defer cancel()
	isRedirect := func(err error) bool {
		return errors.Is(err, clusterkit.ErrNotPrimary) || errors.Is(err, clusterkit.ErrNotReady) ||
			errors.Is(err, clusterkit.ErrStopped)
	}
	err := l.writeOnPrimary(ctx, key, value)
	for isRedirect(err) && pause(ctx, time.Millisecond) == nil {
		err = l.writeOnPrimary(ctx, key, value)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.values[key] = value; err != nil {
		delete(l.values, key)
		l.failed++
		l.t.Logf("write %s: %v", key, err)
	}
	return err
}

func (l *lab) mustWrite(key, value string) {
	l.t.Helper()
	if err := l.write(key, value); err != nil {
		l.t.Fatalf("write %s: %v", key, err)
	}
}

// insist repeats a write until it succeeds.
func (l *lab) insist(key, value string, timeout time.Duration) {
	l.t.Helper()
	l.await("a write succeeds", timeout, func() bool { return l.write(key, value) == nil })
}

// fill writes a key in each partition.
func (l *lab) fill(prefix string) {
	l.t.Helper()
	for partition := range l.latest().Partitions {
		l.mustWrite(l.keyIn(partition, prefix), "value")
	}
}

// underLoad calls f while writers create, overwrite and delete keys. It returns the number of failed writes.
func (l *lab) underLoad(writers int, pause time.Duration, valueBytes int, f func()) (failed int) {
	ctx, stop := context.WithCancel(l.t.Context())
	var running sync.WaitGroup
	failedBefore, name := l.failed, time.Now().UnixNano()
	for writer := range writers {
		running.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				key, value := fmt.Sprint(name, "-", writer, "-", n/2), fmt.Sprint(n, strings.Repeat("v", valueBytes))
				if n%6 == 5 {
					value = ""
				}
				_ = l.write(key, value) // It counts the failures.
				time.Sleep(pause)
			}
		})
	}
	func() {
		defer running.Wait()
		defer stop()
		f()
	}()
	return l.failed - failedBefore
}

// atFixedRate starts calls whether or not the earlier ones have ended, as independent clients do.
func (l *lab) atFixedRate(interval time.Duration, continues func(n int) bool, call func(n int)) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for n := 0; continues(n); n++ {
		calls.Go(func() { call(n) })
		time.Sleep(interval)
	}
}

func (l *lab) await(what string, timeout time.Duration, condition func() bool) {
	l.t.Helper()
	for deadline := time.Now().Add(timeout); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			l.t.Fatalf("after %v, still waiting until %s; health: %+v", timeout, what, l.Node(l.Running()[0]).Health())
		}
	}
}

func (l *lab) awaitHealth() {
	l.t.Helper()
	l.await("all replicas are in sync", 20*time.Minute, l.isSettled)
	l.WaitHealthy()
}

func (l *lab) isSettled() bool {
	return !slices.ContainsFunc(l.latest().Partitions, func(p *clusterkit.Partition) bool {
		return p.InSync() < 3 || p.Move != nil
	})
}

// differs reports whether an in-sync replica has other rows than its primary.
func (l *lab) differs() bool {
	rowsOf := func(nodeID string, partition int) map[string]string {
		return l.databases[indexOf(nodeID)].Dump().Rows[partition]
	}
	return slices.ContainsFunc(l.latest().Partitions, func(p *clusterkit.Partition) bool {
		return p.Primary != "" && slices.ContainsFunc(p.Replicas, func(r topology.Replica) bool {
			isEqual := maps.Equal(rowsOf(r.Node, p.Index), rowsOf(p.Primary, p.Index))
			return r.State == clusterkit.ReplicaInSync && !isEqual
		})
	})
}

// awaitEquality waits until all replicas are in sync and equal.
func (l *lab) awaitEquality(timeout time.Duration) {
	l.t.Helper()
	l.await("the replicas are equal", timeout, func() bool { return l.isSettled() && !l.differs() })
}

// awaitProblem waits until health, on another node, names a node and a text.
func (l *lab) awaitProblem(node int, text string) {
	l.t.Helper()
	l.await("health names "+text, time.Minute, func() bool {
		return slices.ContainsFunc(l.Node((node+1)%3).Health().Problems, func(p topology.Problem) bool {
			return strings.Contains(p.Message, text) && strings.Contains(p.Message, fmt.Sprint("node-", node))
		})
	})
}

func (l *lab) isInSync(partition, node int) bool {
	r := l.latest().Partitions[partition].Replica(fmt.Sprint("node-", node))
	return r != nil && r.State == clusterkit.ReplicaInSync
}

func (l *lab) isLearner(partition, node int) bool {
	return l.latest().Partitions[partition].Replica(fmt.Sprint("node-", node)).State == clusterkit.ReplicaLearner
}

// leader returns the Raft leader.
func (l *lab) leader() int {
	l.t.Helper()
	response := httptest.NewRecorder()
	request := httptest.NewRequest(http.MethodGet, "http://localhost/consensus/leader", nil)
	l.Node(0).Handler().ServeHTTP(response, request)
	var leader struct {
		ID string `json:"leader_id"`
	}
	if err := json.Unmarshal(response.Body.Bytes(), &leader); err != nil || leader.ID == "" {
		l.t.Fatalf("node-0 names no leader: %s", response.Body)
	}
	return indexOf(leader.ID)
}

func (l *lab) stop(nodes ...int) {
	l.t.Helper()
	if err := l.Stop(nodes...); err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) start(nodes ...int) {
	l.t.Helper()
	if err := l.Start(nodes...); err != nil {
		l.t.Fatal(err)
	}
}

// recordPath returns the file in which a node keeps its bookmark and its positions.
func (l *lab) recordPath(node int) string { return filepath.Join(l.DataDir(node), "store.json") }

// killAndForget kills a node, and deletes its positions. It keeps its data, and must copy everything.
func (l *lab) killAndForget(node int) {
	l.t.Helper()
	l.Kill(node)
	if err := os.Remove(l.recordPath(node)); err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) restartInTurn() {
	for _, i := range l.Running() {
		l.stop(i)
		time.Sleep(time.Second)
		l.start(i)
		l.awaitHealth()
	}
}

func (l *lab) loads() (total int64) {
	for i := range l.databases {
		total += l.databases[i].Loads.Load()
	}
	return total
}

// checkReplicas fails the test if a replica lacks an acknowledged write, or has a key of another partition.
func (l *lab) checkReplicas() {
	l.t.Helper()
	partitions := l.latest().Partitions
	for key, want := range l.values {
		p := partitions[l.partitionOf(key)]
		for _, r := range p.Replicas {
			if got := l.databases[indexOf(r.Node)].Get(p.Index, key); got != want {
				l.t.Fatalf("%s has %.20q for %s in %s, want %.20q", r.Node, got, key, p.ID, want)
			}
		}
	}
	for _, i := range l.Running() {
		for partition, rows := range l.databases[i].Dump().Rows {
			for key := range rows {
				if l.partitionOf(key) != partition {
					l.t.Fatalf("node-%d has %s in partition-%d, to which it does not belong", i, key, partition)
				}
			}
		}
	}
}

// hasPartition reports whether an intercepted call concerns a partition.
func hasPartition(want, partition int, changes []store.Change) bool {
	return partition == want || slices.ContainsFunc(changes, func(c store.Change) bool { return c.Partition == want })
}

// pause waits for d, unless ctx ends first.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
