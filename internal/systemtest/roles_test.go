package systemtest

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/lock"
	"github.com/skshohagmiah/clusterkit/topology"
	"github.com/skshohagmiah/clusterkit/workload"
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

// roleStore is a store that takes a second to promote. It fails the test if work uses it while it is demoted.
type roleStore struct {
	t         *testing.T
	ck        *clusterkit.ClusterKit
	route     http.Handler
	writable  [6]atomic.Bool
	demotions atomic.Int32
}

func newRoleCluster(t *testing.T, nodes int, options ...clustertest.Option) *clustertest.Cluster[*roleStore] {
	c := clustertest.NewCluster(t, nodes, func(ck *clusterkit.ClusterKit) *roleStore {
		s := &roleStore{t: t, ck: ck}
		ck.OnTransition(func(context.Context, clusterkit.Transition) error { return nil })
		ck.OnTransition(s.transition)
		s.route = workload.Route(ck, "use", queryKey, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			p, _ := ck.GetPartition(queryKey(r))
			s.use("a request", p.Index)
		}))
		workload.RunOnPrimary(ck, "job", func(ctx context.Context, _ int, token clusterkit.FencingToken) error {
			s.use("a job", token.Partition)
			<-ctx.Done()
			time.Sleep(50 * time.Millisecond)
			s.use("a canceled job", token.Partition)
			return nil
		})
		return s
	}, options...)
	time.Sleep(15 * time.Second)
	return c
}

func (s *roleStore) transition(_ context.Context, tr clusterkit.Transition) error {
	if tr.After == clusterkit.RolePrimary {
		time.Sleep(time.Second)
		s.writable[tr.Partition].Store(true)
	} else if s.writable[tr.Partition].Swap(false) {
		s.demotions.Add(1)
	}
	return nil
}

func (s *roleStore) use(work string, partition int) {
	if !s.writable[partition].Load() {
		s.t.Errorf("%s used partition %d on %s, which is not promoted", work, partition, s.ck.GetMyNodeID())
	}
}

func (s *roleStore) primaries() (count int) {
	for i := range s.writable {
		if s.writable[i].Load() {
			count++
		}
	}
	return count
}

// callAll makes a write, a read and a request at the same time, which must all succeed.
func (s *roleStore) callAll(key string) {
	ctx, results := s.t.Context(), make(chan error, 2)
	go func() {
		results <- s.ck.Write(ctx, key, func(_ context.Context, token clusterkit.FencingToken) error {
			s.use("a write", token.Partition)
			return nil
		})
	}()
	go func() {
		results <- s.ck.Read(ctx, key, func(p *clusterkit.Partition) error {
			s.use("a read", p.Index)
			return nil
		})
	}()
	response := httptest.NewRecorder()
	s.route.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, "/?key="+key, nil))
	if err := errors.Join(<-results, <-results); err != nil || response.Code != http.StatusOK {
		s.t.Errorf("got %v and status %d, want success", err, response.Code)
	}
}

// awaitOwner returns the first running node that owns the key "k".
func awaitOwner(t *testing.T, c *clustertest.Cluster[*roleStore]) (owner int) {
	t.Helper()
	eventually(t, "an owner", func() bool {
		for _, owner = range c.Running() {
			if p, _ := c.Node(owner).GetPartition("k"); c.Node(owner).IsPrimary(p) {
				return true
			}
		}
		return false
	})
	return owner
}

func TestTransition_WorkWaitsForPromotion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRoleCluster(t, 3)
		c.Kill(awaitOwner(t, c))
		c.App(awaitOwner(t, c)).callAll("k")
	})
}

func TestTransition_OnlyTheHookPassesItsPromotion(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newOwnerCluster(t, 1, noSetup)
		ck, partition := c.Node(0), c.partitionOf("k").Index
		write := func(context.Context, clusterkit.FencingToken) error { return nil }
		fromHook := make(chan error)
		ck.OnTransition(func(ctx context.Context, tr clusterkit.Transition) error {
			if tr.Partition == partition && tr.After == clusterkit.RolePrimary {
				fromHook <- ck.Write(ctx, "k", write)
			}
			return nil
		})
		err := ck.Write(t.Context(), "k", write)
		if !errors.Is(err, clusterkit.ErrNotPrimary) || !strings.Contains(err.Error(), "OnTransition") {
			t.Errorf("got %v, want an ErrNotPrimary that names the hook", err)
		}
		must(t, <-fromHook)
		must(t, ck.Write(t.Context(), "k", write))
	})
}

// keyOfPartition returns a key of the partition with the given index.
func keyOfPartition(ck *clusterkit.ClusterKit, index int) string {
	for k := range 1000 {
		if p, err := ck.GetPartition(strconv.Itoa(k)); err == nil && p.Index == index {
			return strconv.Itoa(k)
		}
	}
	return ""
}

func writeNothing(context.Context, clusterkit.FencingToken) error { return nil }

func TestTransition_PromotionCallsRouteTableAndLock(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
			table, locks := replica.New[int](ck, "numbers", replica.Options{}), lock.New(ck, "locks")
			route := workload.Route(ck, "write", queryKey,
				http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if err := ck.Write(r.Context(), queryKey(r), writeNothing); err != nil {
						http.Error(w, err.Error(), http.StatusBadGateway)
					}
				}))
			ck.OnTransition(func(ctx context.Context, tr clusterkit.Transition) error {
				if tr.After != clusterkit.RolePrimary {
					return nil
				}
				key, response := keyOfPartition(ck, tr.Partition), httptest.NewRecorder()
				route.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, "/?key="+key, nil))
				if response.Code != http.StatusOK {
					return errors.New(response.Body.String())
				}
				held, err := locks.Lock(ctx, key)
				if err != nil {
					return err
				}
				return errors.Join(table.Set(ctx, key, 1), held.Unlock(ctx))
			})
			return nil
		})
		time.Sleep(15 * time.Second)
		c.Kill(2)
		time.Sleep(3 * time.Second)
		for _, p := range c.Node(0).Snapshot().Partitions {
			owner := c.Node(0)
			if !owner.IsPrimary(p) {
				owner = c.Node(1)
			}
			must(t, owner.Write(t.Context(), keyOfPartition(owner, p.Index), writeNothing))
		}
	})
}

// Neither store is promoted, so neither call may run. Both must end, and health must show why.
func TestTransition_PromotionsThatNeedEachOtherFail(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ck := newOwnerCluster(t, 1, noSetup).Node(0)
		var isOptional atomic.Bool
		ck.OnTransition(func(ctx context.Context, tr clusterkit.Transition) error {
			switch {
			case tr.After == clusterkit.RolePrimary && tr.Partition == 0:
				return ck.Write(ctx, keyOfPartition(ck, 1), writeNothing)
			case tr.After == clusterkit.RolePrimary && tr.Partition == 1 && !isOptional.Load():
				return ck.Read(ctx, keyOfPartition(ck, 0), func(*clusterkit.Partition) error { return nil })
			}
			return nil
		})
		time.Sleep(20 * time.Second)
		problems := ck.Health().Find(topology.ProblemHookFailing)
		if len(problems) != 1 || !strings.Contains(problems[0].Error, "OnTransition") {
			t.Errorf("health is %+v, want a failing hook that names the other", ck.Health())
		}
		isOptional.Store(true)
		time.Sleep(10 * time.Second)
		must(t, ck.Write(t.Context(), keyOfPartition(ck, 0), writeNothing))
	})
}

// The node never hears of its removal. If it reached the cluster, it would join again.
func TestTransition_RemovedNodeIsRevoked(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRoleCluster(t, 3)
		removed := c.App(1)
		roles := removed.primaries()
		var revocations atomic.Int32
		removed.ck.OnTransition(func(_ context.Context, tr clusterkit.Transition) error {
			if tr.After == clusterkit.RoleRevoked {
				revocations.Add(1)
			}
			return nil
		})
		c.Partition(1)
		eventually(t, "the failover", func() bool { return !c.Node(0).Snapshot().Active(nodeID(1)) })
		must(t, c.Node(0).Admin().RemoveNode(t.Context(), nodeID(1), true))
		time.Sleep(5 * time.Second)
		if roles == 0 || int(revocations.Load()) != roles || removed.primaries() > 0 {
			t.Errorf("got %d revocations for %d roles, and %d remain", revocations.Load(), roles, removed.primaries())
		}
	})
}

func TestTransition_RevokedWithoutQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRoleCluster(t, 3)
		owner := awaitOwner(t, c)
		c.Kill((owner + 1) % 3)
		time.Sleep(5 * time.Second)
		c.Partition(owner)
		time.Sleep(4 * time.Second)
		if count := c.App(owner).primaries(); count > 0 {
			t.Errorf("%d stores are primaries without a quorum", count)
		}
		c.Heal()
		c.App(awaitOwner(t, c)).callAll("k")
	})
}

func TestTransition_ToleratedLossOfLeaseDemotesNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRoleCluster(t, 3)
		c.App(1).demotions.Store(0)
		c.Partition(0) // The others elect a new Raft leader.
		time.Sleep(10 * time.Second)
		if count := c.App(1).demotions.Load(); count > 0 {
			t.Errorf("%d stores were demoted", count)
		}
	})
}

func TestTransition_StopRevokesWithoutSuccessor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newRoleCluster(t, 1)
		crashed := c.App(0)
		c.Kill(0)
		c.Restart(0)
		time.Sleep(5 * time.Second)
		stopped := c.App(0)
		must(t, c.Stop(0))
		if crashed.demotions.Load() != 0 || int(stopped.demotions.Load()) != len(stopped.writable) {
			t.Errorf("a crash demoted %d stores and a stop %d, want none and all",
				crashed.demotions.Load(), stopped.demotions.Load())
		}
	})
}
