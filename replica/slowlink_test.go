package replica

import (
	"crypto/rand"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// copySources are the ways in which node 3 gets the writes that it has missed.
var copySources = map[string]apiConfig{
	"snapshot":     {options: NodeOptions{RetainBytes: 1 << 20, CatchUpBytes: -1}},
	"catch-up log": {options: NodeOptions{RetainBytes: 1 << 20}},
	"memory":       {},
}

// awaitCopy starts node 3, and returns the time until its replicas meet a condition. The node must stay up.
func (l *apiLab) awaitCopy(limit time.Duration, condition func([]*topology.Partition) bool) time.Duration {
	l.T.Helper()
	l.Start(3)
	l.Await(time.Minute, "node 3 is up", func() bool { return raftState(l.kit(1)).Active("node-3") })
	started := time.Now()
	l.Await(limit, "the copy reaches the expected state", func() bool {
		current := raftState(l.kit(1))
		if !current.Active("node-3") {
			l.T.Fatalf("node 3 is down after %v", time.Since(started))
		}
		return condition(current.Partitions)
	})
	return time.Since(started)
}

func isCopyComplete(partitions []*topology.Partition) bool {
	return !slices.ContainsFunc(partitions, func(p *topology.Partition) bool {
		return p.Replica("node-3").State != topology.ReplicaInSync
	})
}

func isCopyFallingBehind(partitions []*topology.Partition) bool {
	return slices.ContainsFunc(partitions, func(p *topology.Partition) bool {
		return p.Replica("node-3").FallingBehind
	})
}

func TestCopy_AdaptsToTheLink(t *testing.T) {
	const blobs = 24
	links := []struct {
		bytesPerSecond int
		delay, limit   time.Duration
	}{
		{50e3, time.Millisecond, 160 * time.Second},
		{200e3, time.Millisecond, 40 * time.Second},
		{100e6, 200 * time.Microsecond, 300 * time.Millisecond},
		{100e6, 50 * time.Millisecond, 2 * time.Second},
	}
	for source, config := range copySources {
		for _, link := range links {
			t.Run(fmt.Sprintf("%s,%dKBps,%v", source, link.bytesPerSecond/1000, link.delay), func(t *testing.T) {
				runAPI(t, config, func(l *apiLab) {
					l.Stop(3)
					check := l.writeBlobs(l.on(1), blobs, blobs)
					l.Net.SetRate(nodeIP(3), link.bytesPerSecond)
					l.Net.SetDelay(link.delay, 0)
					l.T.Logf("the copy took %v", l.awaitCopy(link.limit, isCopyComplete))
					l.Net.Heal()
					check(l.on(3))
				})
			})
		}
	}
}

// Node 3 has missed the writes of one partition. Its other partitions share the link with that copy.
func TestCopy_DoesNotHoldBackOtherPartitions(t *testing.T) {
	for _, source := range []string{"memory", "catch-up log"} {
		t.Run(source, func(t *testing.T) {
			runAPI(t, copySources[source], func(l *apiLab) {
				l.Stop(3)
				a, blob := l.on(1), make([]byte, 8<<10)
				for i := range 512 {
					_, _ = rand.Read(blob) // It never fails.
					must(l.T, a.blobs.Set(l.ctx, fmt.Sprint("{large}", i), blob))
				}
				large, err := a.blobs.Partition("{large}")
				must(l.T, err)
				must(l.T, l.kit(1).Admin().Configure(l.ctx, topology.Settings{MinInSyncReplicas: 3}))
				l.Net.SetRate(nodeIP(3), 100e3)
				l.awaitCopy(time.Minute, func(partitions []*topology.Partition) bool {
					return isCopyComplete(partitions[:large]) && isCopyComplete(partitions[large+1:])
				})
				for i := range 30 {
					if partition, _ := a.numbers.Partition(fmt.Sprint(i)); partition == large {
						continue
					}
					started := time.Now()
					must(l.T, a.numbers.Set(l.ctx, fmt.Sprint(i), i))
					if took := time.Since(started); took > time.Second {
						l.T.Fatalf("a write has waited %v behind the copy", took)
					}
				}
				if isCopyComplete(raftState(l.kit(1)).Partitions) {
					l.T.Error("the copy has ended before the writes")
				}
				l.Net.Heal()
			})
		})
	}
}

func TestCopy_FinishesOrReportsOnSlowLink(t *testing.T) {
	tests := map[string]struct {
		writeInterval time.Duration
		want          func([]*topology.Partition) bool
	}{
		"slower writes": {80 * time.Millisecond, isCopyComplete},
		"faster writes": {25 * time.Millisecond, isCopyFallingBehind},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			runAPI(t, apiConfig{volatile: true, options: NodeOptions{RetainBytes: 1 << 20}}, func(l *apiLab) {
				l.writeBlobs(l.on(1), 24, 24)
				key := l.keyOn(1)
				l.Stop(3)
				l.Net.SetRate(nodeIP(3), 200e3)
				defer l.keepWriting(key, 8<<10, test.writeInterval)()
				l.T.Logf("the result took %v", l.awaitCopy(2*time.Minute, test.want))
				l.Net.Heal()
			})
		})
	}
}

// Node 4 needs minutes for its first copies. Even a sender whose own partitions get no writes must notice its disk.
func TestCopy_DoesNotHideTheSlowDiskOfItsSender(t *testing.T) {
	for _, role := range []string{"primary", "follower"} {
		t.Run(role, func(t *testing.T) {
			runAPI(t, copySources["snapshot"], func(l *apiLab) {
				l.writeBlobs(l.on(1), 24, 24)
				l.Net.SetRate(nodeIP(4), 20e3)
				defer l.Net.Heal()
				l.Start(4)
				var copied *topology.Partition
				l.Await(time.Minute, "a copy has begun", func() bool {
					hasLearner := func(p *topology.Partition) bool { return p.Replica("node-4") != nil }
					partitions := raftState(l.kit(1)).Partitions
					if i := slices.IndexFunc(partitions, hasLearner); i >= 0 {
						copied = partitions[i]
					}
					return copied != nil
				})
				sender := nodeNumber(copied.Primary)
				key := l.keyOn(sender)
				if role == "follower" {
					key = l.keyOn(sender%3 + 1)
				}
				defer l.keepWriting(key, 8, 10*time.Millisecond)()
				l.disks[sender].delay.Store(int64(20 * time.Millisecond))
				l.Await(6*time.Second, "the sender reports its disk", func() bool {
					current := raftState(l.kit(1))
					isReported := current.Node(copied.Primary).Impairment == topology.ImpairmentDiskSlow
					if !isReported && !current.CopyingNodes()[copied.Primary] {
						l.T.Fatal("the copy has ended too early")
					}
					return isReported
				})
			})
		})
	}
}
