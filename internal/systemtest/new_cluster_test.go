package systemtest

import (
	"context"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

func TestSingleton_EpochAndLockTokenRiseAfterScalingToZero(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		// deploy forms a cluster on empty disks, moves a singleton, takes a lock, and stops all nodes.
		deploy := func(moves int) (epoch, lockToken uint64) {
			var locks *lock.Table
			c := newOwnerCluster(t, 3, func(ck *clusterkit.ClusterKit) { locks = lock.New(ck, "locks") })
			name, starts := c.declareSingleton(func(context.Context, int) error { return nil })
			last := nextStart(t, starts)
			for range moves {
				time.Sleep(time.Second)
				c.move(name, (last.node+1)%c.Len())
				last = nextStart(t, starts)
			}
			held, err := locks.Lock(t.Context(), name)
			if err != nil {
				t.Fatal(err)
			}
			if err := held.Unlock(t.Context()); err != nil {
				t.Fatal(err)
			}
			for i := range c.Len() {
				c.Kill(i)
			}
			return last.epoch, held.Token()
		}
		oldEpoch, oldToken := deploy(3)
		if epoch, token := deploy(0); epoch <= oldEpoch || token <= oldToken {
			t.Errorf("the epoch went from %d to %d, and the token from %d to %d", oldEpoch, epoch, oldToken, token)
		}
	})
}
