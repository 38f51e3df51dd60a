package ownership

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// The application's work runs only on a store that its OnTransition hooks have promoted.
//
// Suppose that this node becomes the primary of partition-3, and that the hook needs a second to make a database
// writable. The node owns the partition immediately, so its tables serve. Writes, reads, requests and jobs wait for
// that second. When the role ends, they end first, and the hook then demotes the database.

var errNotPromoted = errors.New("the primary's OnTransition hook has not succeeded yet")

// promotion is one call of a hook for RolePrimary. The context of that call has it under promotionKey.
type promotion struct {
	epoch uint64
	// confirmedBy is 0 until the call succeeds. It then counts this hook and those before it, which have succeeded too.
	confirmedBy atomic.Int32
}

type promotionKey struct{}

// InheritPromotion returns a context like ctx. If caller belongs to a hook, the result does not wait for that hook.
func InheritPromotion(ctx, caller context.Context) context.Context {
	if call := caller.Value(promotionKey{}); call != nil {
		return context.WithValue(ctx, promotionKey{}, call)
	}
	return ctx
}

// isPromoted reports whether work with the given context may use the application's store for a partition of v.
func (m *Manager) isPromoted(ctx context.Context, v *view, partition int) bool {
	hookCount := m.hookCount.Load()
	if hookCount == 0 {
		return true
	}
	latest := v.promotions[partition].Load()
	return latest != nil && latest.epoch == v.topology.Partitions[partition].Epoch &&
		(latest.confirmedBy.Load() == hookCount || ctx.Value(promotionKey{}) == latest)
}

// serves reports whether a read or a write with the given context may start in a partition of v.
func (m *Manager) serves(ctx context.Context, v *view, partition int) bool {
	return v.owns(partition) && m.isPromoted(ctx, v, partition)
}

// Serves reports whether this node owns a partition of the published topology, and its hooks have promoted the store.
func (m *Manager) Serves(partition int) bool { return m.serves(m.lifetime, m.view.Load(), partition) }

// AllowsWork reports whether the lease lets running work continue. A store remains promoted for exactly that long.
func (m *Manager) AllowsWork() bool {
	v := m.view.Load()
	return v != nil && v.allowsWork()
}

// HasWork reports whether anything depends on AllowsWork: a route, a job, a held lock or a hook that promotes a store.
func (m *Manager) HasWork() bool {
	self := m.Topology().Node(m.config.NodeID)
	return (self != nil && len(self.Workloads) > 0) || m.hookCount.Load() > 0 || len(m.leaseHolds.list()) > 0
}

// AddTransitionHook registers a hook with a dispatcher whose source is m. New work waits for the hook from now on.
func (m *Manager) AddTransitionHook(dispatcher *hooks.Dispatcher, hook hooks.TransitionFunc) {
	m.addHookMu.Lock()
	defer m.addHookMu.Unlock()
	position := m.hookCount.Add(1)
	dispatcher.OnTransition(func(ctx context.Context, t hooks.Transition) error {
		latest := m.view.Load().promotions[t.Partition]
		if t.After == topology.RoleRevoked {
			var end func()
			ctx, end = m.revokedHooks.Begin(ctx, t.Partition, m.Topology)
			defer end()
		}
		if t.After != topology.RolePrimary {
			if latest.Swap(nil) != nil {
				m.endWork(context.WithoutCancel(ctx), t) // A superseded hook still runs, and may demote the store.
			}
			return hook(ctx, t)
		}
		call := &promotion{epoch: t.Epoch}
		latest.Store(call)
		err := hook(context.WithValue(ctx, promotionKey{}, call), t)
		if err == nil && ctx.Err() == nil {
			call.confirmedBy.Store(position)
			m.NotifySubscribers()
		}
		return err
	})
}

// endWork ends the jobs, requests and writes that use a store which t is about to demote. It waits a limited time.
func (m *Manager) endWork(ctx context.Context, t hooks.Transition) {
	m.config.EndWorkloads(ctx, t.Partition, t.Reason == string(topology.ReasonSplit))
	m.DrainWrites(ctx, t.Partition)
}
