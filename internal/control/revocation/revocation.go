// Package revocation keeps a hook for RoleRevoked from waiting for itself.
//
// Suppose that the hook of partition-3 writes to a table in partition-3. The write waits for the next primary, which
// waits for the hook, and so do all other writes of the partition. The hook's context therefore names its partition,
// and each call that would wait for a primary asks [Refusal] first.
package revocation

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/topology"
)

// ErrRefused matches the errors of Refusal.
var ErrRefused = errors.New("the hook for RoleRevoked has called a partition that waits for it: " +
	"save in a RunOnPrimary job instead, when its context is canceled")

// Scope names the partitions that serve nothing until a hook has returned.
type Scope struct {
	ClusterID string
	Partition int
	// IsSplit means that all partitions of the cluster wait.
	IsSplit bool
}

type scopeKey struct{}

// Begin returns the context for one call of a hook. Call end when the hook has returned, because its goroutines may
// keep the context.
func Begin(ctx context.Context, scope Scope) (_ context.Context, end func()) {
	current := new(atomic.Pointer[Scope])
	current.Store(&scope)
	return context.WithValue(ctx, scopeKey{}, current), func() { current.Store(nil) }
}

// Refusal returns an error if ctx belongs to a hook that the partition waits for. The error matches ErrRefused and
// topology.ErrInvalid. Refusal does not block, and may be called concurrently.
func Refusal(ctx context.Context, clusterID string, partition int) error {
	if current, ok := ctx.Value(scopeKey{}).(*atomic.Pointer[Scope]); ok {
		if s := current.Load(); s != nil && s.ClusterID == clusterID && (s.IsSplit || s.Partition == partition) {
			return fmt.Errorf("%w: %w", topology.ErrInvalid, ErrRefused)
		}
	}
	return nil
}
