package systemtest

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

func TestWrite_NeverDeniesItsEffect(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ck := newOwnerCluster(t, 1, noSetup).Node(0)
		failWith := func(err error) error {
			return ck.Write(t.Context(), "k", func(context.Context, clusterkit.FencingToken) error { return err })
		}
		own := &fs.PathError{Op: "write", Path: "log", Err: fs.ErrClosed}
		if err := failWith(own); !errors.Is(err, own) || errors.Is(err, clusterkit.ErrUnknown) {
			t.Errorf("got %v, want only the application's error", err)
		}
		denials := []error{
			clusterkit.ErrUnavailable, clusterkit.ErrNotPrimary, clusterkit.ErrNotReady, clusterkit.ErrStopped,
			clusterkit.ErrConflict, clusterkit.ErrInvalid, clusterkit.ErrNotFound, &clusterkit.NotPrimaryError{},
		}
		for _, denial := range denials {
			err := failWith(errors.Join(own, denial))
			if !errors.Is(err, clusterkit.ErrUnknown) || !errors.Is(err, own) || !errors.As(err, new(*fs.PathError)) {
				t.Errorf("got %v, want ErrUnknown and the application's error", err)
			}
			if errors.Is(err, denial) || errors.As(err, new(*clusterkit.NotPrimaryError)) ||
				strings.Contains(err.Error(), "nothing was done") {
				t.Errorf("%q denies the effect of the write", err)
			}
		}
	})
}

func TestWrite_CanceledByLostPartitionIsUnknown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, noSetup)
		err := c.Node(1).Write(t.Context(), c.keyOn(1), func(ctx context.Context, _ clusterkit.FencingToken) error {
			c.Partition(1)
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, clusterkit.ErrUnknown) || !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want ErrUnknown and the function's error", err)
		}
	})
}

func TestTransition_FollowerHearsOfEachPrimary(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 3, noSetup)
		key := c.keyOn(1)
		var transitions recorder[clusterkit.Transition]
		c.Node(0).OnTransition(func(_ context.Context, tr clusterkit.Transition) error {
			transitions.add(tr)
			return nil
		})
		c.Node(0).OnPartitionChange(func(id string, _, _ *clusterkit.Node) { t.Errorf("got a copy of %s", id) })
		for _, primary := range []int{2, 1} {
			c.move(key, primary)
			transitions.await(t, "OnTransition", func(tr clusterkit.Transition) bool {
				return tr.PartitionID == c.partitionOf(key).ID && tr.After == clusterkit.RoleReplica &&
					tr.Primary.ID == nodeID(primary)
			})
			eventually(t, "the end of the move", func() bool { return c.partitionOf(key).Move == nil })
		}
	})
}
