// Package revocation keeps a hook for RoleRevoked from waiting for itself. The package is not public API.
//
// Suppose that the hook of partition-3 writes to a table in partition-3. The write waits for the next primary, which
// waits for the hook, and so do all other writes of the partition. The same happens in a drain, if the hooks of
// partition-3 and partition-5 write to each other's partitions. Each call that may wait for a primary therefore asks
// [Refusal], which refuses the one that would close such a cycle. It sees only the hooks of one node.
package revocation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/skshohagmiah/clusterkit/internal/outcome"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

var errCycle = errors.New("the hook for RoleRevoked has called a partition that waits for it: " +
	"save in a RunOnPrimary job instead, when its context is canceled")

// ErrRefused is the error of Refusal. It matches topology.ErrInvalid.
var ErrRefused = outcome.Wrap(topology.ErrInvalid, errCycle)

// Hooks has the running hooks of one node. The zero value is empty. It is safe for concurrent use.
type Hooks struct {
	mu      sync.Mutex
	running []*hook
}

// hook is one call for RoleRevoked. Its context has it under hookKey.
type hook struct {
	set       *Hooks
	latest    func() *topology.Topology
	partition int
	awaited   map[int]bool // the revoked partitions that it has called
}

type hookKey struct{}

// Begin returns the context for a hook. Call end when it has returned, because its goroutines may keep the context.
func (s *Hooks) Begin(
	ctx context.Context, partition int, latest func() *topology.Topology,
) (_ context.Context, end func()) {
	h := &hook{set: s, latest: latest, partition: partition, awaited: make(map[int]bool)}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running = append(s.running, h)
	return context.WithValue(ctx, hookKey{}, h), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.running = slices.DeleteFunc(s.running, func(other *hook) bool { return other == h })
	}
}

// Refusal returns ErrRefused if ctx belongs to a hook that the partition waits for. In a split, all partitions do.
func Refusal(ctx context.Context, clusterID string, partition int) error {
	h, ok := ctx.Value(hookKey{}).(*hook)
	if !ok {
		return nil
	}
	h.set.mu.Lock()
	defer h.set.mu.Unlock()
	t := h.latest()
	if !slices.Contains(h.set.running, h) || t.ClusterID != clusterID || partition >= len(t.Partitions) {
		return nil
	}
	move := t.Partitions[partition].Move
	if (move.HasRevoked() && move.IsSplit()) || h.blockedPartitions()[partition] {
		return ErrRefused
	}
	h.awaited[partition] = move.HasRevoked()
	return nil
}

// blockedPartitions returns the partition of h, and those whose hooks wait for it, directly or through others.
func (h *hook) blockedPartitions() map[int]bool {
	blocked := map[int]bool{h.partition: true}
	for queue := []int{h.partition}; len(queue) > 0; queue = queue[1:] {
		for _, other := range h.set.running {
			if other.awaited[queue[0]] && !blocked[other.partition] {
				blocked[other.partition] = true
				queue = append(queue, other.partition)
			}
		}
	}
	return blocked
}

// IsOnlyCause reports whether a hook's error wraps a refusal and no other error. The text of the innermost error
// counts too, because the response of a route keeps nothing else.
func IsOnlyCause(err error) bool {
	innermost := err
	for errors.Unwrap(innermost) != nil {
		innermost = errors.Unwrap(innermost)
	}
	if joined, ok := innermost.(interface{ Unwrap() []error }); ok && len(joined.Unwrap()) > 0 {
		return !slices.ContainsFunc(joined.Unwrap(), func(part error) bool { return !IsOnlyCause(part) })
	}
	return errors.Is(err, errCycle) || strings.Contains(fmt.Sprint(innermost), errCycle.Error())
}
