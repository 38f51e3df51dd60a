package fsm

import (
	"reflect"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// SetSuspension replaces Node.Suspension of the registered incarnation. Only the leader proposes it.
type SetSuspension struct {
	Node        string
	Incarnation uint64
	Suspension  topology.Suspension `json:",omitzero"`
}

func (c SetSuspension) apply(d *draft) Outcome {
	n := d.next.Node(c.Node)
	switch err := c.Suspension.Validate(len(d.next.Partitions)); {
	case err != nil:
		return invalid(err.Error())
	case n == nil || n.Incarnation != c.Incarnation:
		return conflict("the incarnation is not registered")
	case reflect.DeepEqual(n.Suspension, c.Suspension):
		return unchanged("the node already has this suspension")
	case n.Impairment != topology.ImpairmentNone:
		return conflict("the node is suspended until it withdraws its impairment")
	}
	d.setSuspension(d.mutableNode(n), c.Suspension)
	return changed()
}

// setSuspension modifies n, which must be mutable.
func (d *draft) setSuspension(n *topology.Node, s topology.Suspension) {
	if n.Suspension.IsUnfit() && !s.IsUnfit() {
		n.RecoveredIndex = d.index
	}
	s.Partitions = append([]int(nil), s.Partitions...) // nil if empty, as in a snapshot
	n.Suspension = s
}

// SetExclusion records that a node in a crash loop gets no new replicas for Wait, or clears Node.ExcludedUntil if Wait
// is 0. Only the leader proposes it.
type SetExclusion struct {
	Node        string
	Incarnation uint64
	Wait        time.Duration `json:",omitempty"`
}

func (c SetExclusion) apply(d *draft) Outcome {
	if !d.isActiveIncarnation(c.Node, c.Incarnation) {
		return conflict(reasonInactiveIncarnation)
	}
	n := d.mutableNode(d.next.Node(c.Node))
	n.ExcludedUntil = 0
	if c.Wait > 0 {
		n.ExcludedUntil = d.timestamp + c.Wait.Milliseconds()
	}
	return changed()
}
