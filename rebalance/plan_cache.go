package rebalance

import (
	"maps"
	"slices"
	"time"
)

// planCacheTTL is how long an empty plan may be reused.
const planCacheTTL = time.Minute

// planCache avoids planning in an idle cluster, because the cost of a plan grows with the partition
// count.
type planCache struct {
	in  Input
	out Output
}

// plan returns the cached plan if it is still valid, and otherwise calls [Plan].
func (c *planCache) plan(in Input) Output {
	if !c.isValid(&in) {
		c.in, c.out = in, Plan(in)
	}
	return c.out
}

// isValid reports whether the cached plan can be reused for in. That requires all of the following:
//   - The plan has no commands and no deadline, and is younger than planCacheTTL.
//   - The input is unchanged, except for the clock, the time left on the leases, and the load of an idle cluster.
//   - No failure or move is in progress.
//   - Every node was renewing its lease then, and still is.
func (c *planCache) isValid(in *Input) bool {
	cached := &c.in
	return len(c.out.Commands) == 0 && c.out.Wait == 0 && in.gate == cached.gate && in.Now-cached.Now < planCacheTTL &&
		in.Topology == cached.Topology && in.Applied == cached.Applied && in.SkipDelays == cached.SkipDelays &&
		slices.Equal(in.Members, cached.Members) && maps.Equal(in.Memory, cached.Memory) && isSteadyState(in.Memory) &&
		(in.Load == cached.Load || !in.Topology.PrimariesFollowLoad && !in.mayRelieve()) &&
		maps.EqualFunc(in.Leases, cached.Leases, func(a, b Lease) bool {
			return a.Renewing && b.Renewing && a.Slow == b.Slow
		})
}

// isSteadyState reports whether m has no fact that indicates a failure or work in progress.
func isSteadyState(m Memory) bool {
	for f := range m {
		switch f.Kind {
		case factLeading, factActive, factJoined, factDeclared, factFastCopies, factCooldown, factPhase, factFailure,
			factCrashes, factUnfit, factRecovered:
		default:
			return false
		}
	}
	return true
}
