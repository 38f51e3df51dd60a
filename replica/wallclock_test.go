package replica

import (
	"context"
	"errors"
	"iter"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// expiringTables has one table for each clock.
type expiringTables struct {
	tokens, locks *Table[int]
	// skew is the error of the node's wall clock, in nanoseconds.
	skew atomic.Int64
}

func declareExpiring(node *clusterkit.ClusterKit) *expiringTables {
	a := &expiringTables{
		tokens: New[int](node, "tokens", Options{TTL: time.Hour, WallClockTTL: true}),
		locks:  New[int](node, "locks", Options{TTL: time.Hour}),
	}
	a.tokens.service.AdjustServer(func(config *server.Config) {
		config.WallClockOffset = func() time.Duration { return time.Duration(a.skew.Load()) }
	})
	return a
}

// wantTimeLeft checks the remaining TTL of a key to the nearest minute. Zero means that the key must be absent.
func wantTimeLeft(t *testing.T, table *Table[int], key string, want time.Duration) {
	t.Helper()
	entry, err := table.GetEntry(t.Context(), key)
	if errors.Is(err, ErrNotFound) != (want == 0) || entry.TTL.Round(time.Minute) != want {
		t.Errorf("key %q of %s has %v left, %v; want %v", key, table.Name(), entry.TTL, err, want)
	}
}

func TestWallClockTTL_PassesDuringAnOutage(t *testing.T) {
	runLab(t, 1, false, declareExpiring, func(l *lab[*expiringTables]) {
		t, ctx, a := l.T, l.T.Context(), l.Running()[1].App
		must(t, a.locks.Set(ctx, "lock", 1))
		must(t, a.tokens.Set(ctx, "long", 1, WithTTL(3*time.Hour)))
		must(t, a.tokens.SetMany(ctx, map[string]int{"many": 1}))
		for _, key := range []string{"updated", "long"} {
			_, err := a.tokens.Update(ctx, key, incrementNumber)
			must(t, err)
		}
		l.Crash(1)
		time.Sleep(2 * time.Hour)
		l.Start(1)

		a = l.Running()[1].App
		wantTimeLeft(t, a.tokens, "many", 0)
		wantTimeLeft(t, a.tokens, "updated", 0)
		wantTimeLeft(t, a.tokens, "long", time.Hour)
		wantTimeLeft(t, a.locks, "lock", time.Hour)
	})
}

func TestWallClockTTL_PassesInABackup(t *testing.T) {
	var backup exportedTables
	runLab(t, 1, true, declareExpiring, func(l *lab[*expiringTables]) {
		t, ctx, a := l.T, l.T.Context(), l.Running()[1].App
		must(t, a.locks.Set(ctx, "lock", 1))
		must(t, a.tokens.Set(ctx, "short", 1))
		must(t, a.tokens.Set(ctx, "long", 1, WithTTL(3*time.Hour)))
		backup.t = t
		backup.finish(a.tokens.service)
	})
	runLab(t, 1, false, declareExpiring, func(l *lab[*expiringTables]) {
		l.Stop(1)
		time.Sleep(2 * time.Hour) // Each bubble starts at the same virtual time.
		l.Start(1)
		l.Healthy()
		t, a := l.T, l.Running()[1].App
		must(t, importChunks(t, a.tokens.service, backup.requests(t, tablebackup.Options{})...))
		wantTimeLeft(t, a.tokens, "short", 0)
		wantTimeLeft(t, a.tokens, "long", time.Hour)
		wantTimeLeft(t, a.locks, "lock", time.Hour)
	})
}

func TestWallClockTTL_OnlyThePrimarysClockCounts(t *testing.T) {
	runLab(t, 3, true, declareExpiring, func(l *lab[*expiringTables]) {
		t, ctx := l.T, l.T.Context()
		partition, err := l.Running()[1].App.tokens.Partition("{a}")
		must(t, err)
		number := nodeNumber(l.Primary(partition).Kit.Snapshot().Partitions[partition].Primary)
		primary, follower := l.Running()[number].App, l.Running()[number%3+1].App

		follower.skew.Store(int64(2 * time.Hour))
		must(t, follower.tokens.Set(ctx, "{a}before", 1))
		for range 2 { // The second read starts at the follower.
			_, err := follower.tokens.GetStale(ctx, "{a}before", time.Minute)
			must(t, err)
			time.Sleep(200 * time.Millisecond)
		}
		wantTimeLeft(t, follower.tokens, "{a}before", time.Hour)
		follower.skew.Store(0)

		primary.skew.Store(int64(2 * time.Hour))
		wantTimeLeft(t, follower.tokens, "{a}before", 0)
		must(t, follower.tokens.Set(ctx, "{a}during", 1))
		l.Crash(number)
		wantTimeLeft(t, follower.tokens, "{a}before", 0)
		wantTimeLeft(t, follower.tokens, "{a}during", 3*time.Hour)
	})
}

func TestWallClockTTL_ShowsNoExpiredKeyBelowMinInSyncReplicas(t *testing.T) {
	runLab(t, 3, true, declareExpiring, func(l *lab[*expiringTables]) {
		t, node := l.T, l.Running()[1]
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		tokens, admin := node.App.tokens, node.Kit.Admin()
		must(t, tokens.Set(ctx, "{a}short", 1))
		must(t, tokens.Set(ctx, "{a}long", 1, WithTTL(2*time.Hour)))
		must(t, admin.Configure(ctx, clusterkit.Settings{MinInSyncReplicas: 3}))
		l.Stop(3)
		time.Sleep(2 * time.Second)
		for _, running := range l.Running() {
			running.App.skew.Store(int64(time.Hour))
		}

		wantTimeLeft(t, tokens, "{a}long", time.Hour)
		if _, err := tokens.Get(ctx, "{a}short"); !errors.Is(err, ErrTooFewReplicas) {
			t.Errorf("got %v for the expired key, want ErrTooFewReplicas", err)
		}
		next, stop := iter.Pull2(tokens.WatchPrefix(ctx, "{a}s"))
		defer stop()
		if event, err, _ := next(); !errors.Is(err, ErrUnavailable) {
			t.Errorf("the watch got %+v, %v; want ErrUnavailable", event, err)
		}

		must(t, admin.Configure(ctx, clusterkit.Settings{MinInSyncReplicas: 2}))
		if event, err, _ := next(); event.Type != EventSynced {
			t.Errorf("the watch got %+v, %v; want EventSynced", event, err)
		}
		wantTimeLeft(t, tokens, "{a}short", 0)
	})
}
