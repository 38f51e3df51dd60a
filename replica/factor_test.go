package replica

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// TestTheReplicationFactorChanges under writes, and none is lost or counts twice: copies
// come, go, and are the ones that survive when a node dies.
func TestTheReplicationFactorChanges(t *testing.T) {
	virtual(t, 4, Options{}, func(l *lab.Lab[*Table[int]]) {
		factor := func(n int) {
			if err := l.Running()[1].Kit.Admin().Configure(l.T.Context(),
				clusterkit.Settings{ReplicationFactor: n}); err != nil {
				l.T.Error(err)
			}
			l.Copies(n)
		}
		countsOnce(l, 4, func() {
			factor(1)
			factor(4)
			factor(2)
			l.Crash(3)
		}, func(ctx context.Context, t *Table[int], key string, once Option) (int, error) {
			return t.Update(ctx, key, func(n *int, _ *Tx) error { *n++; return nil }, once)
		})
	})
}

// TestMinCopies: with fewer copies than are asked for changes are refused, which says how many
// there are, and reads go on.
func TestMinCopies(t *testing.T) {
	type app struct {
		table, other *Table[string]
		log          *Log
	}
	lab.Run(t, 3, true, func(ck *clusterkit.ClusterKit) app {
		return app{
			table: New[string](ck, "table", Options{MinCopies: 2}), other: New[string](ck, "other", Options{}),
			log: NewLog(ck, "log", func(int) (Machine, error) { return counts{}, nil }, LogOptions{MinCopies: 2}),
		}
	}, func(l *lab.Lab[app]) {
		n, ctx := l.Running()[1], l.T.Context()
		change := func() (errs [3]error) {
			errs[0] = n.App.table.Set(ctx, "key", "value")
			errs[1] = n.App.other.Set(ctx, "key", "value")
			_, errs[2] = n.App.log.Do(ctx, "key", []byte("key"))
			return errs
		}
		for _, copies := range []int{3, 1, 2} {
			if err := n.Kit.Admin().Configure(ctx, clusterkit.Settings{ReplicationFactor: copies}); err != nil {
				l.T.Fatal(err)
			}
			l.Copies(copies)
			for i, err := range change() {
				if refused := errors.Is(err, ErrTooFew) && strings.Contains(err.Error(),
					"in-sync are 1,"); refused != (copies == 1) || !refused && err != nil {
					l.T.Errorf("%d copies: change %d: %v", copies, i, err)
				}
			}
			if got, err := n.App.table.Get(ctx, "key"); got != "value" || err != nil {
				l.T.Errorf("%d copies: a read: %q, %v", copies, got, err)
			}
		}
	})
}
