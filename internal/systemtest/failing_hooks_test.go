package systemtest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/topology"
)

// hookTakeover is how long a partition may stay on a node that fails to promote it.
const hookTakeover = 30 * time.Second

var errStoreRefuses = errors.New("the store refuses connections")

// hookFault replaces the OnTransition hook of all nodes.
type hookFault func(ctx context.Context, node string, t clusterkit.Transition) error

// faultyHooks is a cluster of three nodes and 18 partitions, whose hooks succeed until the test sets a fault.
type faultyHooks struct {
	*clustertest.Cluster[any]
	t     *testing.T
	fault atomic.Pointer[hookFault]
}

func newFaultyHooks(t *testing.T, changes ...func(*clusterkit.Options)) *faultyHooks {
	c := &faultyHooks{t: t}
	c.Cluster = clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) any {
		ck.OnTransition(func(ctx context.Context, tr clusterkit.Transition) error {
			if fault := c.fault.Load(); fault != nil {
				return (*fault)(ctx, ck.GetMyNodeID(), tr)
			}
			return nil
		})
		return nil
	}, func(_ int, o *clusterkit.Options) {
		o.Config = &clusterkit.Config{PartitionCount: 18}
		for _, change := range changes {
			change(o)
		}
	})
	time.Sleep(12 * time.Second)
	return c
}

func (c *faultyHooks) setFault(fault hookFault) { c.fault.Store(&fault) }

func (c *faultyHooks) failIf(fails func(node string, t clusterkit.Transition) bool) {
	c.setFault(func(_ context.Context, node string, t clusterkit.Transition) error {
		if fails(node, t) {
			return errStoreRefuses
		}
		return nil
	})
}

// rolesOf returns the indexes of the partitions whose primary is the given node.
func (c *faultyHooks) rolesOf(node int) (indexes []int) {
	for _, p := range c.Node(0).Snapshot().Partitions {
		if p.Primary == nodeID(node) {
			indexes = append(indexes, p.Index)
		}
	}
	return indexes
}

// promotions returns the sum of all epochs.
func (c *faultyHooks) promotions() (sum uint64) {
	for _, p := range c.Node(0).Snapshot().Partitions {
		sum += p.Epoch
	}
	return sum
}

// wantProblem checks that node 0 knows of a problem with the hook of node 1 for a role.
func (c *faultyHooks) wantProblem(kind topology.ProblemKind, role clusterkit.Role, errorText string) {
	c.t.Helper()
	health := c.Node(0).Health()
	if health.Status == clusterkit.Healthy || !slices.ContainsFunc(health.Find(kind), func(p topology.Problem) bool {
		return p.Subject.Node == nodeID(1) && p.Subject.Name == string(role) && len(p.Subject.Partitions) > 0 &&
			strings.Contains(p.Error, errorText)
	}) {
		c.t.Fatalf("health is %+v, want %s for the role %s on node 1", health, kind, role)
	}
}

// repair ends the fault, and checks that the cluster recovers without an operator.
func (c *faultyHooks) repair(limit time.Duration) {
	c.t.Helper()
	c.fault.Store(nil)
	time.Sleep(limit)
	if health := c.Node(0).Health(); health.Status != clusterkit.Healthy || len(c.rolesOf(1)) != 6 {
		c.t.Fatalf("after the repair, node 1 leads %v, and health is %+v", c.rolesOf(1), health)
	}
}

// Only the promotions of the failover fail at first. The revocations of all the node's roles then fail too.
func TestFailingHook_RolesLeaveABrokenStoreAndReturn(t *testing.T) {
	for name, fail := range map[string]func() error{
		"error": func() error { return errStoreRefuses },
		"panic": func() error { panic(errStoreRefuses) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newFaultyHooks(t)
				c.setFault(func(_ context.Context, node string, _ clusterkit.Transition) error {
					if node == nodeID(1) {
						return fail()
					}
					return nil
				})
				c.Kill(2)
				time.Sleep(8 * time.Second)
				c.wantProblem(topology.ProblemHookFailing, clusterkit.RolePrimary, errStoreRefuses.Error())
				time.Sleep(hookTakeover - 8*time.Second)
				if roles := c.rolesOf(1); len(roles) > 0 {
					t.Fatalf("node 1 still leads %v", roles)
				}

				c.Restart(2)
				time.Sleep(30 * time.Second)
				before := c.promotions()
				time.Sleep(2 * time.Minute)
				c.wantProblem(topology.ProblemHookFailing, clusterkit.RoleReplica, errStoreRefuses.Error())
				if moves := c.promotions() - before; moves > 0 {
					t.Fatalf("%d roles have moved while the store was still down", moves)
				}
				c.repair(45 * time.Second) // The trial takes 22 s of that.
			})
		})
	}
}

func TestFailingHook_OnePartitionMovesAlone(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newFaultyHooks(t)
		var bad atomic.Pointer[int]
		c.failIf(func(node string, tr clusterkit.Transition) bool {
			if node != nodeID(1) || tr.After != clusterkit.RolePrimary {
				return false
			}
			bad.CompareAndSwap(nil, &tr.Partition)
			return tr.Partition == *bad.Load()
		})
		c.Kill(2)
		time.Sleep(hookTakeover)
		if roles := c.rolesOf(1); len(roles) < 8 || slices.Contains(roles, *bad.Load()) {
			t.Errorf("node 1 leads %v, want its share without partition %d", roles, *bad.Load())
		}
	})
}

func TestFailingHook_RolesRestIfItFailsOnEveryNode(t *testing.T) {
	for name, count := range map[string]int{"one partition": 1, "six partitions": 6} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newFaultyHooks(t)
				bad := c.rolesOf(2)[:count]
				c.failIf(func(node string, tr clusterkit.Transition) bool {
					if tr.After == clusterkit.RoleNone {
						t.Errorf("%s must delete %s", node, tr.PartitionID)
					}
					return tr.After == clusterkit.RolePrimary && slices.Contains(bad, tr.Partition)
				})
				c.Kill(2)
				time.Sleep(5 * time.Second)
				c.Restart(2)
				time.Sleep(2 * time.Minute)
				before := c.promotions()
				time.Sleep(3 * time.Minute)
				health := c.Node(0).Health()
				if moves := c.promotions() - before; moves > 0 || !health.Has(topology.ProblemHookFailing) {
					t.Fatalf("%d more roles have moved, and health is %+v", moves, health)
				}
				c.repair(30 * time.Second)
			})
		})
	}
}

// A follower may copy in its hook, so it gets more time than a primary.
func TestFailingHook_SlowFollowerIsReported(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newFaultyHooks(t)
		hang, release := context.WithCancel(t.Context())
		defer release()
		c.setFault(func(_ context.Context, node string, tr clusterkit.Transition) error {
			if node == nodeID(1) && tr.After == clusterkit.RoleReplica {
				<-hang.Done()
			}
			return nil
		})
		c.Kill(2)
		time.Sleep(20 * time.Second)
		if health := c.Node(0).Health(); health.Has(topology.ProblemHookSlow) {
			t.Errorf("health is %+v, want no slow hook yet", health)
		}
		time.Sleep(20 * time.Second)
		c.wantProblem(topology.ProblemHookSlow, clusterkit.RoleReplica, "")
		release()
		c.Restart(2)
		c.repair(30 * time.Second)
	})
}

// The hook may have writes that it cannot pass on yet, so a planned move must not take the role by force.
func TestFailingHook_RefusedRevocationKeepsTheRole(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newFaultyHooks(t)
		c.failIf(func(_ string, tr clusterkit.Transition) bool { return tr.After == clusterkit.RoleRevoked })
		c.Kill(2)
		time.Sleep(5 * time.Second)
		c.Restart(2)
		time.Sleep(2 * time.Minute)
		if roles := c.rolesOf(2); len(roles) > 0 {
			t.Errorf("node 2 has got %v", roles)
		}
	})
}

func TestStoreDown_RolesMoveWithoutTheHook(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := newFaultyHooks(t)
		c.failIf(func(node string, _ clusterkit.Transition) bool { return node == nodeID(1) })
		if err := c.Node(1).ReportImpairment(t.Context(), clusterkit.ImpairmentStoreDown); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if health := c.Node(0).Health(); len(c.rolesOf(1)) > 0 || health.Status == clusterkit.Healthy {
			t.Fatalf("node 1 leads %v, and health is %+v", c.rolesOf(1), health)
		}
		if err := c.Node(1).ReportImpairment(t.Context(), clusterkit.ImpairmentNone); err != nil {
			t.Fatal(err)
		}
		c.repair(15 * time.Second)
	})
}

func TestStoreDown_TablesDoNotWithdrawTheReport(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 1, func(ck *clusterkit.ClusterKit) any {
			return replica.New[string](ck, "entries", replica.Options{})
		})
		if err := c.Node(0).ReportImpairment(t.Context(), clusterkit.ImpairmentStoreDown); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		if got := c.Node(0).Snapshot().Node(nodeID(0)).Impairment; got != clusterkit.ImpairmentStoreDown {
			t.Errorf("the impairment is %q", got)
		}
	})
}
