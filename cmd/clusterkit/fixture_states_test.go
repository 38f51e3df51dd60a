package main

// This file brings a cluster into the states that a later release must open. Each writer fails unless it has caught its
// state. internal/lab/fixtures compiles it with the commits that have package store.

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	// firstArchiveVersion is the first cluster version with archives, and with backups of a store.
	firstArchiveVersion = 13
	// blockedPartition is the partition at which a move, a split or a restore stops.
	blockedPartition = 3
	// fineStep is shorter than the delay of the network.
	fineStep = 100 * time.Microsecond
)

func fixtureWriters() []fixtureWriter {
	return []fixtureWriter{
		{"stop", 3, writeStopFixture},
		{"crash", 3, writeCrashFixture},
		{"move", 3, writeMoveFixture},
		{"split-begun", 3, writeBegunSplitFixture},
		{"split-committed", 3, writeCommittedSplitFixture},
		{"restore", 3, writeRestoreFixture},
		{"backup", 3, func(c *fixtureCluster) []byte {
			c.record.HasStoreBackup = c.hasArchives()
			return writeBackupFixture(c)
		}},
		{"archive", 3, writeArchiveFixture},
	}
}

func TestFixtures_Save(t *testing.T) { saveFixtures(t, setUpFixtureNode, fixtureWriters()...) }

func (c *fixtureCluster) hasArchives() bool {
	return c.Node(0).Snapshot().ClusterVersion >= firstArchiveVersion
}

// fill puts one group of keys into the snapshots of Raft, the files of pebble and the saved states of the machines.
// It puts another one only into the logs.
func (c *fixtureCluster) fill() {
	ctx, data := c.t.Context(), c.Node(0).CustomData()
	c.write("first")
	// The size of the Raft log triggers a snapshot.
	c.must(data.Set(ctx, "filler", make([]byte, 800<<10)), data.Delete(ctx, "filler"))
	c.await("each node has a Raft snapshot", 10*time.Millisecond, func() bool {
		return c.countNodesWith("snapshots/*/state.bin", `"first"`) == c.Len()
	})
	c.must(c.Stop(c.Running()...), c.Start(0, 1, 2))
	c.WaitHealthy()

	flushed := c.filesOf(0, "../*/replica/data/*.sst")
	c.write("second")
	if len(flushed) < c.Len() || !maps.EqualFunc(flushed, c.filesOf(0, "../*/replica/data/*.sst"), bytes.Equal) {
		c.t.Fatal("pebble must have flushed the first group, and not the second")
	}
	if c.countNodesWith("snapshots/*/state.bin", `"second"`) > 0 {
		c.t.Fatal("a Raft snapshot has an entry that should be only in the log")
	}
	c.record.Stored = &c.written
}

// filesOf returns the files in a node's DataDir that match a pattern.
func (c *fixtureCluster) filesOf(node int, pattern string) map[string][]byte {
	names, err := filepath.Glob(filepath.Join(c.DataDir(node), pattern))
	c.must(err)
	files := make(map[string][]byte)
	for _, name := range names {
		files[name], err = os.ReadFile(name)
		c.must(err)
	}
	return files
}

// countNodesWith returns the number of nodes on which a file that matches the pattern contains the text.
func (c *fixtureCluster) countNodesWith(pattern, text string) (count int) {
	for i := range c.Len() {
		hasText := func(content []byte) bool { return bytes.Contains(content, []byte(text)) }
		if slices.ContainsFunc(slices.Collect(maps.Values(c.filesOf(i, pattern))), hasText) {
			count++
		}
	}
	return count
}

// interrupt starts a call that the fixture will leave unfinished.
func (c *fixtureCluster) interrupt(call func(ctx context.Context) error) {
	ctx := c.t.Context()
	go func() { _ = call(ctx) }() // It ends with the test.
}

// awaitGate waits until a number of calls are blocked.
func (c *fixtureCluster) awaitGate(calls int) {
	c.await(fmt.Sprintf("%d calls of %q wait", calls, c.gate.blocked.Load()), time.Millisecond, func() bool {
		return int(c.gate.waiting.Load()) >= calls
	})
}

func writeStopFixture(c *fixtureCluster) []byte {
	c.fill()
	c.must(c.Stop(c.Running()...))
	c.record.HasStopped = true
	return c.pack()
}

// writeCrashFixture adds a command of each machine, and a Raft entry, that all nodes have logged and none has applied.
func writeCrashFixture(c *fixtureCluster) []byte {
	const key = "unapplied"
	c.fill()
	c.gate.blocked.Store("deposit " + key)
	for _, ledger := range c.App(0).ledgers {
		c.interrupt(func(ctx context.Context) error {
			_, err := ledger.Propose(ctx, key, fixtureDeposit{5})
			return err
		})
	}
	c.awaitGate(len(c.App(0).ledgers) * c.Len())
	c.written.Balances[key] = 5

	c.interrupt(func(ctx context.Context) error { return c.Node(0).CustomData().Set(ctx, key, []byte("logged")) })
	for i := range c.Len() {
		c.Delay(i, 2*time.Millisecond) // Both followers get the entry before either has responded.
	}
	c.await("all nodes have the Raft entry", 5*fineStep, func() bool {
		return c.countNodesWith("raft.db", key) == c.Len()
	})
	for i := range c.Len() {
		if _, isApplied := c.Node(i).CustomData().Get(key); isApplied {
			c.t.Fatalf("node %d has applied the Raft entry", i)
		}
	}
	c.written.CustomData[key] = "logged"
	return c.pack()
}

// writeMoveFixture stops while the target of a move loads its copy. With two replicas, a third node can be that target.
func writeMoveFixture(c *fixtureCluster) []byte {
	ctx := c.t.Context()
	c.must(c.Node(0).Admin().Configure(ctx, clusterkit.Settings{ReplicationFactor: 2}))
	c.WaitHealthy()
	c.fill()
	t := c.Node(0).Snapshot()
	p := t.Partitions[blockedPartition]
	target := t.Nodes[slices.IndexFunc(t.Nodes, func(n *topology.Node) bool { return p.Replica(n.ID) == nil })]
	c.record.Move = &fixtureMove{Partition: p.Index, From: p.Primary, To: target.ID}
	c.gate.blocked.Store(fmt.Sprint("load ", p.Index))
	c.must(c.Node(0).Admin().MovePartition(ctx, p.ID, p.Primary, target.ID))
	c.awaitGate(1)
	if move := c.Node(0).Snapshot().Partitions[p.Index].Move; move == nil || move.To != target.ID || move.RoleOnly {
		c.t.Fatalf("the move is %+v, want a copy to %s", move, target.ID)
	}
	return c.pack()
}

func (c *fixtureCluster) beginSplit() {
	c.record.Partitions = 2 * len(c.Node(0).Snapshot().Partitions)
	c.interrupt(func(ctx context.Context) error { return c.Node(0).Admin().SplitPartitions(ctx, c.record.Partitions) })
}

// writeBegunSplitFixture stops while the primaries end their writes, so the topology still has the old partitions.
func writeBegunSplitFixture(c *fixtureCluster) []byte {
	c.fill()
	c.record.IsSplitAbortable = true
	c.beginSplit()
	c.await("the split has begun", fineStep, func() bool {
		return slices.ContainsFunc(c.Running(), func(i int) bool {
			move := c.Node(i).Snapshot().Partitions[blockedPartition].Move
			return move != nil && move.From == move.To
		})
	})
	return c.pack()
}

// writeCommittedSplitFixture stops when the topology has the new partitions, and no node has split all its data.
func writeCommittedSplitFixture(c *fixtureCluster) []byte {
	c.fill()
	c.gate.blocked.Store(fmt.Sprint("split ", blockedPartition))
	c.beginSplit()
	c.awaitGate(c.Len())
	return c.pack()
}

// writeRestoreFixture stops a restore when it has loaded the hidden tables. If the backup has the store, the restore
// has also replaced a part of that.
func writeRestoreFixture(c *fixtureCluster) []byte {
	c.fill()
	backup := c.backUp()
	c.record.HasStoreBackup = c.hasArchives()
	c.writeTables("after-the-backup")

	var isPublishing atomic.Bool
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := c.dial(ctx, network, addr)
		return unpublishedConn{conn, &isPublishing}, err
	}
	c.gate.blocked.Store(fmt.Sprint("load ", blockedPartition))
	c.interrupt(func(ctx context.Context) error {
		_, err := c.runCLI(ctx, dial, "restore", backup, "--overwrite")
		return err
	})
	c.await("the restore has loaded the tables", 10*time.Millisecond, func() bool {
		return c.gate.waiting.Load() > 0 || isPublishing.Load()
	})
	if !c.Node(0).Health().Has(topology.ProblemUnfinishedRestore) {
		c.t.Fatal("the cluster reports no unfinished restore")
	}
	return c.pack()
}

// unpublishedConn drops the request that ends a restore.
type unpublishedConn struct {
	net.Conn
	isPublishing *atomic.Bool
}

func (c unpublishedConn) Write(request []byte) (int, error) {
	if bytes.Contains(request, []byte(`"publish"`)) {
		c.isPublishing.Store(true)
		return len(request), nil
	}
	return c.Conn.Write(request)
}

// writeArchiveFixture has one group in the full backup, one in the changes before the moment, and one after it.
func writeArchiveFixture(c *fixtureCluster) []byte {
	if !c.hasArchives() {
		return nil
	}
	// margin exceeds the 2 s by which an acknowledged write must precede a moment.
	const margin = 4 * time.Second
	c.write("first")
	dir := filepath.Join(c.dir, fixtureArchiveDir)
	ctx, stop := context.WithCancel(c.t.Context())
	defer stop()
	result := make(chan error, 1)
	go func() {
		_, err := c.runCLI(ctx, c.dial, "backup", "--follow", dir)
		result <- err
	}()
	c.await("the archive has a full backup", 10*time.Millisecond, func() bool {
		backups, _ := filepath.Glob(filepath.Join(dir, "*.backup.gz"))
		return len(backups) > 0
	})
	c.writeTables("before-the-moment")
	time.Sleep(margin)
	c.record.Restored, c.record.At, c.record.HasStoreBackup = c.written.clone(), time.Now().UTC(), true
	time.Sleep(margin)
	c.writeTables("after-the-moment")
	time.Sleep(margin)
	stop()
	c.must(<-result)
	return c.pack()
}
