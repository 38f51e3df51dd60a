package replica

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/router"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

func TestImport_NeverReissuesAFencingToken(t *testing.T) {
	var possibleLosses atomic.Int64
	declare := func(node *clusterkit.ClusterKit) *Table[int] {
		return New[int](node, "locks", Options{PrimaryOnly: true, OnPossibleLoss: func(int) { possibleLosses.Add(1) }})
	}
	var (
		backups                 []*exportedTables
		lastRevision, lastEpoch uint64
		end                     time.Time
	)
	takeLock := func(l *lab[*Table[int]]) {
		var seq, revision uint64
		node := l.Running()[1]
		_, err := node.App.Update(l.T.Context(), "lock", func(_ *int, state *KeyState) error {
			seq = state.Seq
			return nil
		}, ReturnRevision(&revision))
		epoch := node.Kit.Snapshot().Partitions[0].Epoch
		if err != nil || seq <= lastRevision || revision < seq || epoch <= lastEpoch {
			l.T.Errorf("got Seq %d, revision %d, epoch %d, %v; want more than revision %d and epoch %d",
				seq, revision, epoch, err, lastRevision, lastEpoch)
		}
		lastRevision, lastEpoch = revision, epoch
	}
	// Each cluster restores the backup of an earlier one, makes its own backup, and then issues more tokens.
	const none = -1
	for _, source := range []int{none, 0, 0, 2, 1} {
		runLab(t, 1, true, declare, func(l *lab[*Table[int]]) {
			time.Sleep(time.Until(end)) // Each bubble starts at the same virtual time.
			s := l.Running()[1].App.service
			possibleLosses.Store(0)
			if source != none {
				must(l.T, importChunks(l.T, s, backups[source].requests(l.T, tablebackup.Options{})...))
			}
			takeLock(l)
			if possibleLosses.Load() > 0 {
				l.T.Error("the restore has called OnPossibleLoss")
			}
			backup := &exportedTables{t: l.T}
			backup.finish(s)
			backups = append(backups, backup)
			for _, count := range []int{12, 24} { // A split starts new epochs.
				l.Split(count)
				takeLock(l)
			}
			end = time.Now().Add(6 * time.Second) // Each restore advances the tokens by 5 s.
		})
	}
}

// restoreEmptyCluster restores all of a backup that has no tables.
func restoreEmptyCluster(t *testing.T, notes *Table[string]) error {
	return importChunks(t, notes.service, new(exportedTables).requests(t, tablebackup.Options{})...)
}

func TestImport_EndsTheEpochOfOtherStores(t *testing.T) {
	runLab(t, 1, true, declareNotes, func(l *lab[*Table[string]]) {
		t, ctx, node := l.T, l.T.Context(), l.Running()[1]
		var hookEpoch atomic.Uint64
		node.Kit.OnTransition(func(_ context.Context, transition clusterkit.Transition) error {
			if transition.Partition == 0 {
				hookEpoch.Store(transition.Epoch)
			}
			return nil
		})
		host := attach.Of(node.Kit)
		partition := host.Topology().Partitions[0]
		before, owned, err := host.Acquire(ctx, partition)
		if err != nil {
			t.Fatal(err)
		}
		l.Await(time.Second, "the hook for the old epoch", func() bool { return hookEpoch.Load() == before.Epoch })

		err = node.Kit.Write(ctx, "k", func(context.Context, clusterkit.FencingToken) error {
			return restoreEmptyCluster(t, node.App)
		})
		if !errors.Is(err, clusterkit.ErrUnknown) {
			t.Errorf("got %v for a Write during the restore, want ErrUnknown", err)
		}
		l.Await(time.Second, "the end of the ownership", func() bool { return owned.Err() != nil })

		after, _, err := host.Acquire(ctx, partition)
		if err != nil || after.Epoch <= before.Epoch {
			t.Fatalf("got epoch %d, %v; want more than %d", after.Epoch, err, before.Epoch)
		}
		l.Await(time.Second, "the hook for the new epoch", func() bool { return hookEpoch.Load() == after.Epoch })
	})
}

func TestRestoredCluster_ReservesMoreRevisions(t *testing.T) {
	if testing.Short() {
		t.Skip("the test uses up 34 million revisions")
	}
	runLab(t, 1, true, declareNotes, func(l *lab[*Table[string]]) {
		t, ctx, notes := l.T, l.T.Context(), l.Running()[1].App
		s := notes.service
		if err := restoreEmptyCluster(t, notes); err != nil {
			t.Fatal(err)
		}
		routes, err := s.DB().Router().Routes(ctx)
		if err != nil {
			t.Fatal(err)
		}
		target := router.ShardOf(routes, "k")
		first, size := fsm.RevisionRange(raftState(l.Running()[1].Kit).Offsets, 0)
		calls := make([]protocol.Call, protocol.MaxItems) // Each call consumes a revision.
		for range size / 2 / protocol.MaxItems {
			for i := range calls {
				calls[i] = protocol.Call{ID: protocol.CallID{byte(i), byte(i >> 8)}, Failed: i > 0}
			}
			request := protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
				Calls: calls, Mutations: []protocol.Mutation{{Key: notes.raw.Key("k"), TTL: protocol.NoTTL}},
			}}
			var response protocol.Response
			err := s.DB().Router().SendToShard(ctx, target, &request, &response)
			if err := cmp.Or(err, tableerr.FromResponse(&response)); err != nil {
				t.Fatal(err)
			}
		}
		l.Await(time.Second, "a higher offset", func() bool {
			return raftState(l.Running()[1].Kit).Offsets.Revision > first
		})
	})
}
