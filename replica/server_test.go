package replica

import (
	"context"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// replicasOn counts the replicas of a node that have the given state.
func (l *apiLab) replicasOn(node string, state topology.ReplicaState) (count int) {
	for _, p := range l.kit(1).Snapshot().Partitions {
		if r := p.Replica(node); r != nil && r.State == state {
			count++
		}
	}
	return count
}

func TestLearner_WaitsForTheHooksOfTheApplication(t *testing.T) {
	var copyAllowed atomic.Bool
	declare := func(node *clusterkit.ClusterKit) {
		node.OnPartitionChange(func(_ string, _, to *clusterkit.Node) {
			for to.ID == "node-4" && node.GetMyNodeID() == to.ID && !copyAllowed.Load() {
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
	runAPI(t, apiConfig{declare: declare}, func(l *apiLab) {
		defer copyAllowed.Store(true)
		l.Start(4)
		for range 300 {
			time.Sleep(100 * time.Millisecond)
			if l.replicasOn("node-4", topology.ReplicaInSync) > 0 {
				l.T.Fatal("a replica is in-sync before the application has copied its data")
			}
		}
		if l.replicasOn("node-4", topology.ReplicaLearner) == 0 {
			l.T.Fatal("the new node has no learner")
		}
		copyAllowed.Store(true)
		l.Await(time.Second, "a replica is in-sync", func() bool {
			return l.replicasOn("node-4", topology.ReplicaInSync) > 0
		})
	})
}

func TestLearners_DoNotOccupyTheHookWorkers(t *testing.T) {
	const partitions = 48
	var learners atomic.Int64
	declare := func(node *clusterkit.ClusterKit) {
		node.OnSplit(func(context.Context, clusterkit.Split) error { return nil })
		node.OnTransition(func(_ context.Context, t clusterkit.Transition) error {
			if t.After == clusterkit.RoleLearner {
				learners.Add(1)
			}
			return nil
		})
	}
	runAPI(t, apiConfig{declare: declare}, func(l *apiLab) {
		for count := 12; count <= partitions; count *= 2 {
			must(l.T, l.kit(1).Admin().SplitPartitions(l.ctx, count))
			l.awaitBalance()
		}
		learners.Store(0)
		l.disks[3].full.Store(true)
		l.Await(20*time.Second, "the full node has given up all its roles", func() bool {
			return l.replicasOn("node-3", topology.ReplicaLagging) == partitions
		})
		for _, p := range l.kit(1).Snapshot().Partitions {
			primary := l.kit(nodeNumber(p.Primary))
			token, _ := primary.Token(p)
			must(l.T, primary.MarkOutOfSync(l.ctx, token, "node-3"))
			must(l.T, primary.Admin().ResetReplica(l.ctx, p.ID, "node-3")) // The planner would wait for disk space.
		}
		l.Await(time.Second, "the hook has seen every learner", func() bool { return learners.Load() >= partitions })
	})
}

// noSpaceForIngest fails the first link of a snapshot file, and the copy that pebble tries instead.
type noSpaceForIngest struct {
	vfs.FS
	target atomic.Pointer[string]
}

func (fs *noSpaceForIngest) Link(from, to string) error {
	if strings.Contains(from, "snapshot-") && fs.target.CompareAndSwap(nil, &to) {
		return syscall.ENOSPC
	}
	return fs.FS.Link(from, to)
}

func (fs *noSpaceForIngest) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if target := fs.target.Load(); target != nil && *target == name {
		return nil, syscall.ENOSPC
	}
	return fs.FS.Create(name, category)
}

func TestSnapshotInstall_SurvivesAFullDisk(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{RetainBytes: 1 << 20}}, func(l *apiLab) {
		key := l.keyOn(1)
		l.Stop(3)
		for range 4 {
			must(l.T, l.on(1).blobs.Set(l.ctx, key, make([]byte, 900<<10)))
		}
		disk := &noSpaceForIngest{FS: vfs.Default}
		l.disks[3].FS = disk
		l.Start(3)
		l.Await(time.Minute, "the install has failed", func() bool { return disk.target.Load() != nil })
		l.Healthy()
		must(l.T, l.kit(3).Err())
	})
}

// lateReader reads the preface of a connection, and then nothing until it is released.
type lateReader struct {
	net.Conn
	started  bool
	released chan struct{}
}

func (c *lateReader) Read(buffer []byte) (int, error) {
	if c.started {
		<-c.released
	}
	c.started = true
	return c.Conn.Read(buffer)
}

func TestPipelinedReads_HoldLimitedMemory(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		const valueBytes, reads = 1000 << 10, 150
		blobs, key := l.on(1).blobs, l.keyOn(1)
		must(l.T, blobs.Set(l.ctx, key, make([]byte, valueBytes)))
		partition, err := blobs.Partition(key)
		must(l.T, err)
		request := protocol.Request{
			Op: protocol.OpGet, Partition: partition, PartitionCount: 6, Keys: []protocol.Key{blobs.raw.Key(key)},
		}

		near, far := net.Pipe()
		reader := &lateReader{Conn: near, released: make(chan struct{})}
		client := rpc.NewClient(reader)
		var callers, connection sync.WaitGroup
		var held atomic.Int64
		for range reads {
			callers.Go(func() {
				var response protocol.Response
				encoded, err := client.Call(l.ctx, 0, request.AppendTo(nil))
				if err != nil || response.Decode(encoded) != nil {
					l.T.Errorf("a read has failed: %v", err)
				}
				held.Add(int64(len(encoded)))
			})
		}
		time.Sleep(time.Millisecond) // Virtual time advances when all calls are queued.
		connection.Go(func() { blobs.service.ServeConn(far) })
		connection.Go(func() { _ = client.Run(l.ctx) })
		time.Sleep(time.Second)
		close(reader.released)
		callers.Wait()
		client.Close()
		connection.Wait()
		if got := held.Load(); got < valueBytes || got > 100<<20 {
			l.T.Errorf("the node has held %d bytes of responses", got)
		}
	})
}

func TestBlockedDrains_DoNotOccupyTheHookWorkers(t *testing.T) {
	const hookWorkers = 16
	runAPI(t, apiConfig{}, func(l *apiLab) {
		admin, numbers := l.kit(1).Admin(), l.on(1).numbers
		for count := 12; count <= 96; count *= 2 {
			must(l.T, admin.SplitPartitions(l.ctx, count))
			l.awaitBalance()
		}
		must(l.T, admin.Configure(l.ctx, clusterkit.Settings{MinInSyncReplicas: 3}))
		must(l.T, admin.PauseRebalancing(l.ctx, time.Hour, "the test moves the roles"))
		keys := make(map[int]string)
		for i := 0; i < 10000 && len(keys) <= hookWorkers; i++ {
			key := strconv.Itoa(i)
			partition, err := numbers.Partition(key)
			must(l.T, err)
			if l.kit(1).Snapshot().Partitions[partition].Primary == "node-1" {
				keys[partition] = key
			}
		}
		partitions := slices.Sorted(maps.Keys(keys))
		for _, key := range keys {
			must(l.T, numbers.Set(l.ctx, key, 1))
		}

		l.disks[3].stuck.Store(true)
		defer l.disks[3].stuck.Store(false)
		for _, partition := range partitions[:hookWorkers] {
			err := numbers.Set(l.timeout(10*time.Millisecond), keys[partition], 2)
			wantError(l.T, err, ErrUnknown)
		}
		for _, partition := range partitions {
			must(l.T, admin.MovePartition(l.ctx, topology.PartitionID(partition), "node-1", "node-2"))
		}
		l.Await(3*time.Second, "the idle partition has its new primary", func() bool {
			return l.kit(1).Snapshot().Partitions[partitions[hookWorkers]].Primary == "node-2"
		})
		l.disks[3].stuck.Store(false)
		l.Await(3*time.Second, "all partitions have their new primary", func() bool {
			isOld := func(index int) bool { return l.kit(1).Snapshot().Partitions[index].Primary == "node-1" }
			return !slices.ContainsFunc(partitions, isOld)
		})
	})
}
