package replica

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/host"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// TestChangesLeaveOneAnswer: what a partition remembers grows with its callers, and not with their changes.
func TestChangesLeaveOneAnswer(t *testing.T) {
	t.Parallel()
	virtual(t, 1, Options{}, func(l *lab.Lab[*Table[int]]) {
		n, ctx := l.Running()[1], l.T.Context()
		for i := 1; i <= 100; i++ {
			if got, err := n.App.Update(ctx, "key", func(n *int, _ *Tx) error { *n++; return nil }); got != i {
				l.T.Fatalf("change %d comes to %d: %v", i, got, err)
			}
		}
		c, answers := n.App.asker.way.(*core), 0
		p, _ := c.partition("key")
		c.host.Look(p, 0, func(s host.State) { answers = s.(*rows).calls.others.Len() })
		if answers != 1 {
			l.T.Errorf("%d answers are remembered, want 1", answers)
		}
	})
}
