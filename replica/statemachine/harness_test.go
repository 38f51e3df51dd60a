package statemachine_test

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"hash/fnv"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/machine"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

var logNodes = flag.Bool("log", false, "print the logs of the nodes")

// add is the command of the test machines. It is not idempotent, so a command that is applied twice shows.
type add struct {
	Amount int64
	// Note is for faults.beforeApply, or makes the command large.
	Note string `json:",omitempty"`
}

// counterState is what a counters machine stores.
type counterState struct {
	Last   uint64
	Totals map[string]int64
	// Histories has a hash of each key's commands, in their order.
	Histories map[string]uint64
}

func (s counterState) clone() counterState {
	return counterState{Last: s.Last, Totals: maps.Clone(s.Totals), Histories: maps.Clone(s.Histories)}
}

const stateFile = "counters.json"

func (s counterState) write(dir string) error {
	encoded, _ := json.Marshal(s)
	path := filepath.Join(dir, stateFile)
	return errors.Join(os.WriteFile(path+".new", encoded, 0o600), os.Rename(path+".new", path))
}

// counters is a machine in memory, with a total for each key. Its result is the new total.
type counters struct {
	counterState
	dir, node string
	faults    *faults
}

func (c *counters) Applied() (uint64, error) { return c.Last, nil }
func (c *counters) Close() error             { return nil }

func (c *counters) Apply(command statemachine.Command[add]) (int64, error) {
	if hook := c.faults.beforeApply.Load(); hook != nil {
		if err := (*hook)(c.node, &command); err != nil {
			return 0, err
		}
	}
	if command.Index <= c.Last {
		return 0, fmt.Errorf("command %d follows %d", command.Index, c.Last)
	}
	c.Last = command.Index
	c.Totals[command.Key] += command.Value.Amount
	c.Histories[command.Key] = 31*c.Histories[command.Key] + command.Index + uint64(command.Time.UnixNano())
	return c.Totals[command.Key], nil
}

func (c *counters) Snapshot() func(string) error {
	state := c.clone()
	return func(dir string) error {
		if hook := c.faults.beforeSave.Load(); hook != nil {
			if err := (*hook)(c.node, &state); err != nil {
				return err
			}
		}
		return state.write(dir)
	}
}

func (c *counters) Prune(keep func(string) bool) error {
	maps.DeleteFunc(c.Totals, func(key string, _ int64) bool { return !keep(key) })
	maps.DeleteFunc(c.Histories, func(key string, _ uint64) bool { return !keep(key) })
	return nil
}

func (c *counters) Checksum() (uint64, error) {
	digest := fnv.New64a()
	err := json.NewEncoder(digest).Encode(c.counterState)
	return digest.Sum64(), err
}

// durableCounters writes its state only in Sync. Each kill is therefore a power failure for it.
type durableCounters struct{ *counters }

func (c durableCounters) Sync() error { return c.write(c.dir) }

// Batch rolls back like a database.
func (c durableCounters) Batch(apply func() error) error {
	before, committed := c.clone(), false
	defer func() {
		if !committed {
			c.counterState = before
		}
	}()
	err := apply()
	committed = err == nil
	return err
}

// faults lets a test change what the machines of a cluster do.
type faults struct {
	beforeApply atomic.Pointer[func(node string, command *statemachine.Command[add]) error]
	// openTime is a time.Duration. A slow open makes a restarted machine read its log from storage, after the trims
	// that its node has missed. A fast one may get all commands while they arrive.
	openTime   atomic.Int64
	beforeOpen atomic.Pointer[func(node string) error]
	beforeSave atomic.Pointer[func(node string, state *counterState) error]
	// afterOpen sees each machine that has read a saved state.
	afterOpen atomic.Pointer[func(*counters)]
}

func (f *faults) open(node, dir string) (*counters, error) {
	time.Sleep(time.Duration(f.openTime.Load()))
	if hook := f.beforeOpen.Load(); hook != nil {
		if err := (*hook)(node); err != nil {
			return nil, err
		}
	}
	c := &counters{dir: dir, node: node, faults: f}
	c.counterState = counterState{Totals: make(map[string]int64), Histories: make(map[string]uint64)}
	encoded, err := os.ReadFile(filepath.Join(dir, stateFile))
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	if hook := f.afterOpen.Load(); hook != nil {
		defer (*hook)(c)
	}
	return c, errors.Join(err, json.Unmarshal(encoded, &c.counterState))
}

// app hides which of the two machines a node runs.
type app struct {
	*statemachine.Proposer[add, int64]
	read func(ctx context.Context, key string, read func(*counters) error) error
}

// kind selects one of the two machines.
type kind string

const (
	inMemory kind = "in memory"
	onDisk   kind = "on disk"
)

const machineName = "counters"

func (k kind) declare(node *clusterkit.ClusterKit, f *faults, options ...statemachine.Option) app {
	open := func(dir string) (*counters, error) { return f.open(node.GetMyNodeID(), dir) }
	if k == inMemory {
		set := statemachine.New(node, machineName, open, options...)
		return app{Proposer: &set.Proposer, read: set.Read}
	}
	set := statemachine.New(node, machineName, func(dir string) (durableCounters, error) {
		c, err := open(dir)
		return durableCounters{c}, err
	}, options...)
	read := func(ctx context.Context, key string, read func(*counters) error) error {
		return set.Read(ctx, key, func(c durableCounters) error { return read(c.counters) })
	}
	return app{Proposer: &set.Proposer, read: read}
}

// forEachKind runs a test in virtual time, for both machines.
func forEachKind(t *testing.T, test func(*testing.T, kind)) {
	t.Parallel()
	for _, k := range []kind{inMemory, onDisk} {
		t.Run(string(k), func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) { test(t, k) })
		})
	}
}

// cluster runs one of the machines, and remembers which commands were acknowledged.
type cluster struct {
	*clustertest.Cluster[app]
	*faults
	t *testing.T
	// undeclared has the IDs of the nodes whose next start lacks the machine.
	undeclared sync.Map

	mu     sync.Mutex
	totals map[string]int64
}

// smallLog makes a replica sync every few commands, and lets the primary keep about 100 for one that is down.
var smallLog = statemachine.WithRetainBytes(8 << 10)

func newCluster(t *testing.T, k kind, nodes int, options ...statemachine.Option) *cluster {
	return newClusterWithLease(t, 0, k, nodes, options...)
}

func newClusterWithLease(
	t *testing.T, minLease time.Duration, k kind, nodes int, options ...statemachine.Option,
) *cluster {
	c := &cluster{t: t, faults: &faults{}, totals: make(map[string]int64)}
	setup := func(node *clusterkit.ClusterKit) app {
		if _, lacks := c.undeclared.Load(node.GetMyNodeID()); lacks {
			must(service.Attach(attach.Of(node)))
			return app{}
		}
		return k.declare(node, c.faults, options...)
	}
	c.Cluster = clustertest.NewCluster(t, nodes, setup, func(i int, o *clusterkit.Options) {
		o.Config.PartitionCount = 4
		o.Failover.MinLease = minLease
		if *logNodes {
			o.Logger = slog.New(slog.NewTextHandler(t.Output(), nil)).With("self", i)
		}
	})
	return c
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func nodeID(i int) string { return fmt.Sprint("node-", i) }

func nodeNumber(id string) (i int) {
	must(fmt.Sscanf(id, "node-%d", &i))
	return i
}

// anyNode returns a running node that declares the machine.
func (c *cluster) anyNode() int {
	for _, i := range c.Running() {
		if c.App(i).Proposer != nil {
			return i
		}
	}
	panic("no node runs the machine")
}

func (c *cluster) partitionOf(key string) *clusterkit.Partition {
	return must(c.Node(c.anyNode()).GetPartition(key))
}

// ownerOf returns the number of a key's primary.
func (c *cluster) ownerOf(key string) int { return nodeNumber(c.partitionOf(key).Primary) }

// add proposes a command on a node, which must succeed with the expected total. Each key must have only one caller.
func (c *cluster) add(node int, key string, amount int64) {
	c.t.Helper()
	total, err := c.App(node).Propose(c.t.Context(), key, add{Amount: amount})
	c.mu.Lock()
	defer c.mu.Unlock()
	c.totals[key] += amount
	if err != nil || total != c.totals[key] {
		c.t.Errorf("Propose(%q) = %d, %v; want %d", key, total, err, c.totals[key])
	}
}

const keyCount = 16

func keyName(i int) string { return fmt.Sprint("key-", i) }

// addToAll proposes some commands for each of keyCount keys.
func (c *cluster) addToAll(commands int) {
	node := c.anyNode()
	var callers sync.WaitGroup
	for i := range keyCount {
		callers.Go(func() {
			for n := 0; n < commands && !c.t.Failed(); n++ {
				c.add(node, keyName(i), int64(i+1))
				time.Sleep(5 * time.Millisecond) // Otherwise no virtual time would pass, and nothing would be trimmed.
			}
		})
	}
	callers.Wait()
}

// startLoad proposes commands on a node until the result is called.
func (c *cluster) startLoad(node int) (stop func()) {
	var stopped atomic.Bool
	var callers sync.WaitGroup
	for i := range keyCount {
		callers.Go(func() {
			for !stopped.Load() && !c.t.Failed() {
				c.add(node, keyName(i), 1)
				time.Sleep(40 * time.Millisecond)
			}
		})
	}
	stop = func() {
		stopped.Store(true)
		callers.Wait()
	}
	c.t.Cleanup(stop)
	return stop
}

func (c *cluster) manager(node int) *machine.Manager {
	return service.Of(attach.Of(c.Node(node))).Machines()
}

// status returns the replica of a partition on a node, or the zero Status.
func (c *cluster) status(node, partition int) machine.Status {
	if manager := c.manager(node); manager != nil {
		for _, status := range manager.Statuses() {
			if status.Partition == partition {
				return status
			}
		}
	}
	return machine.Status{}
}

// copies counts the snapshots that a node has received since its start.
func (c *cluster) copies(node int) (count int64) {
	for _, status := range c.manager(node).Statuses() {
		count += status.Copies
	}
	return count
}

func (c *cluster) await(what string, condition func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !condition(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			for _, i := range c.Running() {
				c.t.Logf("node %d: %+v", i, c.manager(i).Statuses())
			}
			c.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// awaitTrims proposes commands until every running node has trimmed a command that is newer than the call, in each of
// its partitions. Each replica then has a durable state, and one that is down or loses its directory needs a snapshot.
//
// No fixed number of commands ensures that, because a trim follows a checkpoint and a report, which run on timers.
func (c *cluster) awaitTrims() {
	c.t.Helper()
	applied := make(map[int]uint64)
	for _, status := range c.allStatuses() {
		applied[status.Partition] = max(applied[status.Partition], status.Applied)
	}
	isUntrimmed := func(status machine.Status) bool { return status.Floor <= applied[status.Partition] }
	c.await("all logs are trimmed", func() bool {
		c.addToAll(10)
		return c.t.Failed() || !slices.ContainsFunc(c.allStatuses(), isUntrimmed)
	})
}

// allStatuses returns the replicas on all running nodes.
func (c *cluster) allStatuses() (statuses []machine.Status) {
	for _, node := range c.Running() {
		statuses = append(statuses, c.manager(node).Statuses()...)
	}
	return statuses
}

// total reads a key on its owner.
func (c *cluster) total(key string) (total int64, err error) {
	err = c.App(c.ownerOf(key)).read(c.t.Context(), key, func(m *counters) error {
		total = m.Totals[key]
		for other := range m.Totals {
			if c.partitionOf(other).Index != c.partitionOf(key).Index {
				return fmt.Errorf("the machine of %q also has %q", key, other)
			}
		}
		return nil
	})
	return total, err
}

// check waits for a healthy cluster. The owners must then have the acknowledged totals, and all replicas be equal.
func (c *cluster) check() {
	c.t.Helper()
	c.WaitHealthy()
	c.await("every replica is open", func() bool {
		for _, i := range c.Running() {
			for _, p := range c.Node(i).Snapshot().Partitions {
				if p.Replica(nodeID(i)) != nil && c.status(i, p.Index).Phase != machine.PhaseApplying {
					return false
				}
			}
		}
		return true
	})
	for key, want := range c.totals {
		if got, err := c.total(key); got != want || err != nil {
			c.t.Errorf("%s has the total %d, %v; want %d", key, got, err, want)
		}
	}
	node := c.anyNode()
	t := attach.Of(c.Node(node)).Topology()
	for _, p := range t.Partitions {
		checksums, err := c.manager(node).Checksums(c.t.Context(), t, t.Table(machineName), p.Index)
		if err != nil || len(checksums) != p.InSync() {
			c.t.Fatalf("%s has the checksums %+v, %v; want %d", p.ID, checksums, err, p.InSync())
		}
		for id, checksum := range checksums {
			if checksum.Problem != "" || checksum.Sum != checksums[p.Primary].Sum {
				c.t.Errorf("%s has %+v on %s, and %+v on its primary", p.ID, checksum, id, checksums[p.Primary])
			}
		}
	}
}
