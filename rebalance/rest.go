package rebalance

import (
	"maps"
	"slices"
	"time"
)

// restFor is how long a plan that found nothing to do or to wait for is taken for the next one.
const restFor = time.Minute

// rest spares a cluster in which nothing happens its plans, whose cost grows with the partitions.
type rest struct {
	in  Input
	out Output
}

// plan is Plan, unless only time has passed since one that waits for nothing.
func (r *rest) plan(in Input) Output {
	if !r.holds(&in) {
		r.in, r.out = in, Plan(in)
	}
	return r.out
}

func (r *rest) holds(in *Input) bool {
	was := &r.in
	return len(r.out.Commands) == 0 && r.out.Wait == 0 && in.Now-was.Now < restFor &&
		in.Topology == was.Topology && in.Applied == was.Applied && in.AtOnce == was.AtOnce &&
		slices.Equal(in.Members, was.Members) && maps.Equal(in.Memory, was.Memory) && calm(in.Memory) &&
		maps.EqualFunc(in.Leases, was.Leases, func(a, b Lease) bool {
			return a.Renewing && b.Renewing
		})
}

// calm reports whether no node is down, and nothing under way, whose age a plan would look at.
func calm(m Memory) bool {
	for f := range m {
		if f.Kind != factLeading && f.Kind != factActive && f.Kind != factQuick {
			return false
		}
	}
	return true
}
