package matrix

import (
	"context"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/workload"
)

const (
	// slotCount divides the keys more finely than any number of splits in a sequence does. A job covers the slots whose
	// number, modulo the partition count, is its partition.
	slotCount = 6 << eventsPerSequence
	// leaseTime outlasts the lease of a node that has just been cut off.
	leaseTime     = 500 * time.Millisecond
	singletonName = "singleton"
)

// jobsApp is the feature "jobs". It runs a job in each partition, and a singleton.
type jobsApp struct {
	node    *clusterkit.ClusterKit
	holders *holders
}

func slot(number int) string { return fmt.Sprint("slot-", number) }

func declareJobs(p process) app {
	run := func(ctx context.Context, name string, token clusterkit.FencingToken, resources ...string) error {
		t := &tenure{name: name, node: p.node, token: token.Epoch, partition: token.Partition, mayRepeatToken: true}
		p.holders.begin(t, resources...)
		p.holders.track(ctx, p.node)
		<-ctx.Done()
		p.holders.interrupt(t)
		return nil
	}
	workload.RunOnPrimary(p.node, "work",
		func(ctx context.Context, partition int, token clusterkit.FencingToken) error {
			var slots []string
			for i, count := partition, len(p.node.Snapshot().Partitions); i < slotCount; i += count {
				slots = append(slots, slot(i))
			}
			return run(ctx, "the job of "+token.PartitionID, token, slots...)
		})
	workload.Singleton(p.node, singletonName, func(ctx context.Context, token clusterkit.FencingToken) error {
		return run(ctx, "the singleton", token, singletonName)
	})
	if p.release == largerRelease {
		workload.Singleton(p.node, "extra", func(context.Context, clusterkit.FencingToken) error { return nil })
	}
	return jobsApp{node: p.node, holders: p.holders}
}

// call waits until the job of the key and the singleton run on their owners. A job on a node that is cut off does not
// count, so an event lasts until its successor has started.
func (a jobsApp) call(ctx context.Context, key string) error {
	for pause := leaseTime; wakeup.Sleep(ctx, pause); pause = retryPause {
		p, err := a.node.GetPartition(key)
		if err == nil && a.runsOnOwner(slot(p.Index), key) && a.singletonRunsOnOwner() {
			return nil
		}
	}
	return fmt.Errorf("the job of the key or the singleton runs on no owner: %w", ctx.Err())
}

func (a jobsApp) singletonRunsOnOwner() bool {
	t := a.holders.tenureOf(singletonName)
	return t != nil && t.node.IsPrimary(t.node.Snapshot().Partitions[t.partition])
}

func (a jobsApp) runsOnOwner(resource, key string) bool {
	node := a.holders.holderOf(resource)
	if node == nil {
		return false
	}
	p, err := node.GetPartition(key)
	return err == nil && node.IsPrimary(p)
}
