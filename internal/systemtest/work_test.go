package systemtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

// importJob is a job that counts the partitions in which it works.
type importJob struct {
	running atomic.Int32
	// isBroken has the nodes on which the job fails.
	isBroken [5]atomic.Bool
}

func (j *importJob) declare(ck *clusterkit.ClusterKit) {
	workload.RunOnPrimary(ck, "import", func(ctx context.Context, _ int, _ clusterkit.FencingToken) error {
		for i := range j.isBroken {
			if nodeID(i) == ck.GetMyNodeID() && j.isBroken[i].Load() {
				return errors.New("the volume is not mounted")
			}
		}
		j.running.Add(1)
		defer j.running.Add(-1)
		<-ctx.Done()
		return nil
	})
}

// awaitAllPartitions waits until the job works in the 8 partitions of withStorage.
func (j *importJob) awaitAllPartitions(t *testing.T, limit time.Duration) {
	t.Helper()
	for deadline := time.Now().Add(limit); j.running.Load() != 8; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("after %v, the job works in %d of 8 partitions", limit, j.running.Load())
		}
	}
}

// primaries returns the primary of each partition.
func (c ownerCluster) primaries() (ids []string) {
	for _, p := range c.Node(c.Running()[0]).Snapshot().Partitions {
		ids = append(ids, p.Primary)
	}
	return ids
}

func TestWork_JobLeavesTheNodeOnWhichItFails(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		t.Run(fmt.Sprint(replicas, " replicas"), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var job importJob
				job.isBroken[2].Store(true)
				c := newOwnerCluster(t, 3, job.declare, withStorage(noStorage, replicas))
				job.awaitAllPartitions(t, 45*time.Second)
				time.Sleep(time.Minute) // The node's own report ends, and the roles must not return.
				c.wantProblems(`node-2 is suspended (job failing): job "import"`)
				if slices.Contains(c.primaries(), nodeID(2)) {
					t.Fatalf("the primaries are %v", c.primaries())
				}

				job.isBroken[2].Store(false)
				c.Restart(2)
				c.WaitHealthy()
				if !slices.Contains(c.primaries(), nodeID(2)) {
					t.Errorf("after the restart, the primaries are %v", c.primaries())
				}
			})
		})
	}
}

func TestWork_JobThatFailsEverywhereStays(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var job importJob
		c := newOwnerCluster(t, 3, noSetup, withStorage(noStorage, 3))
		before := c.primaries()
		for i := range 3 {
			job.isBroken[i].Store(true)
			job.declare(c.Node(i))
		}
		time.Sleep(90 * time.Second) // The pauses between the calls grow to their maximum.
		for i := range 3 {
			job.isBroken[i].Store(false)
			time.Sleep(time.Second)
		}
		job.awaitAllPartitions(t, 35*time.Second)
		c.WaitHealthy()
		if after := c.primaries(); !slices.Equal(after, before) {
			t.Errorf("the primaries have changed from %v to %v", before, after)
		}
	})
}
