package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
	"github.com/skshohagmiah/clusterkit/topology"
)

// backupOfNewShop returns the backup of a single node, and its rows.
func backupOfNewShop(t *testing.T, hasTable bool) (file string, rows map[string]string) {
	s := newShop(t, shopConfig{nodes: 1, hasTable: hasTable})
	if hasTable {
		mustSucceed(t, s.App(0).stock.Set(t.Context(), "apples", 7))
	}
	rows = s.fill("row-", 20, 0)
	return s.mustBackup(), rows
}

// A cluster has grown to five nodes, so its placement is not that of any new one. A job then deletes all keys.
func TestRestore_BringsAStoreIntoAnyNumberOfNodes(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		old := newShop(t, shopConfig{nodes: 3, partitions: 16})
		rows := old.fill("row-", 300, 0)
		old.Restart(3, 4)
		old.WaitHealthy()
		file := old.mustBackup()
		description, err := execute(t.Context(), &verifyBackupCmd{File: "-"}, file)
		mustSucceed(t, err)
		wantContains(t, "verify-backup", description, "intact", "with the partition count 16 and the hash xxhash64")

		for key := range rows {
			mustSucceed(t, old.write(key, ""))
		}
		old.fill("newer-", 20, 0)
		output := old.mustRestore(file, restoreCmd{Overwrite: true})
		old.wantRows(rows)
		if strings.Contains(file+description+output, "own store") {
			t.Errorf("a command says that it omits the store:\n%s%s", description, output)
		}
		old.Kill(old.Running()...)

		for _, nodes := range []int{1, 2, 3, 5} {
			s := newShop(t, shopConfig{nodes: nodes, partitions: 16})
			wantContains(t, "restore", s.mustRestore(file, restoreCmd{}), "Done", "and the store from cluster")
			for _, p := range s.topology().Partitions {
				if p.InSync() != min(nodes, 3) {
					t.Errorf("%d nodes: %s has %d in-sync replicas when the command ends", nodes, p.ID, p.InSync())
				}
			}
			s.wantRows(rows)
			s.WaitHealthy()
			s.fill("row-", 20, 0)
			s.Kill(s.Running()...)
		}
	})
}

func TestRestore_MakesEveryFollowerCopyAndSuspendsNone(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		config shopConfig
		before func(s *shop)
	}{
		"three of three": {config: shopConfig{nodes: 3, minInSync: 3}},
		"two of two":     {config: shopConfig{nodes: 2, minInSync: 2}},
		"with a table":   {config: shopConfig{nodes: 3, minInSync: 3, hasTable: true}},
		"a node is down": {shopConfig{nodes: 3}, func(s *shop) { s.Kill(2) }},
		"a node copies":  {shopConfig{nodes: 3}, func(s *shop) { s.Restart(3) }},
	} {
		t.Run(name, func(t *testing.T) {
			inParallelBubble(t, func(t *testing.T) {
				file, rows := backupOfNewShop(t, test.config.hasTable)
				s := newShop(t, test.config)
				s.fill("newer-", 20, 0)
				s.slowLoads(10 * time.Second)
				if test.before != nil {
					test.before(s)
				}
				s.mustRestore(file, restoreCmd{Overwrite: true})
				s.wantRows(rows)
				s.fill("row-", 20, 0) // Each partition has its minimum.
				if len(s.Running()) < s.Len() {
					s.Restart(2)
				}
				s.WaitHealthy()
				s.wantRows(rows)
			})
		})
	}
}

// duringLoad starts a restore, and returns when a node is in the middle of a Load of partition-1.
func duringLoad(s *shop, file string, isPrimary bool) (node int, wait, interrupt func() error) {
	primary := s.primaryOf(1)
	held, _ := s.holdOnce(func(node int, method string, partition int) bool {
		return method == "Load" && partition == 1 && (node == primary) == isPrimary
	})
	wait, interrupt = s.startRestore(file)
	return <-held, wait, interrupt
}

func TestRestore_ServesNothingAfterACrashUntilItIsRepeated(t *testing.T) {
	t.Parallel()
	for _, isPrimary := range []bool{true, false} {
		for _, crash := range []string{"one node", "one node forever", "all nodes"} {
			t.Run(fmt.Sprintf("%s, primary loads: %t", crash, isPrimary), func(t *testing.T) {
				inParallelBubble(t, func(t *testing.T) {
					file, rows := backupOfNewShop(t, false)
					s := newShop(t, shopConfig{nodes: 3})
					s.fill("newer-", 20, 0)
					loading, _, interrupt := duringLoad(s, file, isPrimary)
					if interrupt() == nil {
						t.Fatal("the interrupted restore has succeeded")
					}
					switch crash {
					case "one node":
						s.Restart(loading)
					case "one node forever":
						s.Kill(loading)
					default:
						s.Restart(0, 1, 2)
					}
					s.entry.Store(int32(s.Running()[0]))
					time.Sleep(time.Minute) // The cluster repairs what it can.
					s.wantRefusals(rows)
					wantContains(t, "restore", s.mustRestore(file, restoreCmd{}), "Done", "earlier run")
					s.wantRows(rows)
					s.Restart(0, 1, 2)
					s.WaitHealthy()
					s.wantRows(rows)
				})
			})
		}
	}
}

func TestRestore_LoadsAPartitionAgainAfterAFailover(t *testing.T) {
	t.Parallel()
	for _, isPrimary := range []bool{true, false} {
		t.Run(fmt.Sprint("primary loads: ", isPrimary), func(t *testing.T) {
			inParallelBubble(t, func(t *testing.T) {
				file, rows := backupOfNewShop(t, false)
				s := newShop(t, shopConfig{nodes: 3})
				s.fill("newer-", 20, 0)
				primary := s.primaryOf(1)
				s.entry.Store(int32((primary + 1) % 3))
				_, wait, _ := duringLoad(s, file, isPrimary)
				s.Kill(primary)
				mustSucceed(t, wait())
				s.wantRows(rows)
				s.Restart(primary)
				s.WaitHealthy()
				s.wantRows(rows)
			})
		})
	}
}

func TestRestore_OvertakesACopyOfTheHalfLoadedPartition(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		file, rows := backupOfNewShop(t, false)
		s := newShop(t, shopConfig{nodes: 3})
		held, release := s.holdOnce(func(_ int, method string, _ int) bool { return method == "Load" })
		wait, _ := s.startRestore(file)
		primary := <-held
		s.entry.Store(int32(primary))
		s.Restart((primary + 1) % 3)
		time.Sleep(10 * time.Second) // The follower has the output of Save by then.
		release()
		mustSucceed(t, wait())
		s.WaitHealthy()
		s.wantRows(rows)
	})
}

func TestRestore_EndsRightAfterRandomFaults(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		seed := rand.Uint64()
		random := rand.New(rand.NewPCG(seed, 0))
		config := shopConfig{nodes: 3 + random.IntN(3), minInSync: random.IntN(4), hasTable: random.IntN(3) == 0}
		t.Logf("seed %d, %+v", seed, config)
		file, rows := backupOfNewShop(t, config.hasTable)
		s := newShop(t, config)
		s.fill("newer-", 20, 0)
		s.intercept(func(ctx context.Context, _ int, _ string, _ int) error {
			wakeup.Sleep(ctx, 300*time.Millisecond)
			return ctx.Err()
		})
		wait, _ := s.startRestore(file)
		for range 3 {
			time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond)
			switch victim := random.IntN(config.nodes); random.IntN(4) {
			case 0:
				s.Restart(s.Running()...)
			case 1:
				s.Partition(victim)
				time.Sleep(5 * time.Second)
				s.Heal()
			case 2:
				_ = s.Stop(victim) // The cluster may not be able to spare it.
				s.Restart(victim)
			default:
				s.Restart(victim)
			}
		}
		if err := wait(); err != nil {
			t.Logf("the first run has failed: %v", err)
			s.mustRestore(file, restoreCmd{Overwrite: true})
		}
		s.wantRows(rows)
		s.WaitHealthy()
		s.wantRows(rows)
	})
}

// The follower stops while the partition refuses writes, so the cluster would readmit it without a copy.
func TestRestore_WaitsForAFollowerThatTheMinimumNeeds(t *testing.T) {
	t.Parallel()
	for _, absence := range []time.Duration{time.Second, backup.BlockedTimeout + time.Minute} {
		t.Run(absence.String(), func(t *testing.T) {
			inParallelBubble(t, func(t *testing.T) {
				file, rows := backupOfNewShop(t, false)
				s := newShop(t, shopConfig{nodes: 3, minInSync: 3})
				s.fill("newer-", 20, 0)
				held, release := s.holdOnce(func(_ int, method string, _ int) bool { return method == "Load" })
				wait, _ := s.startRestore(file)
				follower := (<-held + 1) % 3
				s.entry.Store(int32((follower + 1) % 3))
				mustSucceed(t, s.Stop(follower))
				release()
				time.Sleep(absence)
				s.Restart(follower)
				if err := wait(); absence < backup.BlockedTimeout {
					mustSucceed(t, err)
				} else {
					wantContains(t, "restore", fmt.Sprint(err), "too few replicas of partition-0")
					s.mustRestore(file, restoreCmd{})
				}
				s.wantRows(rows)
			})
		})
	}
}

func TestRestore_EndsTheCallsThatBeganBeforeIt(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		file, rows := backupOfNewShop(t, false)
		s := newShop(t, shopConfig{nodes: 1})
		replicated := s.App(0).store
		began, loading, restored := make(chan struct{}), make(chan struct{}), make(chan struct{})
		readErr := make(chan error, 1)
		var calls sync.WaitGroup
		beginCalls := sync.OnceFunc(func() {
			calls.Go(func() {
				err := replicated.Update(t.Context(), "row-0", func(context.Context, int) ([]byte, error) {
					began <- struct{}{}
					<-restored
					return []byte("computed from the old data"), nil
				})
				if err == nil {
					t.Error("the update has succeeded")
				}
			})
			calls.Go(func() {
				readErr <- replicated.Read(t.Context(), "row-1", func(int) error {
					began <- struct{}{}
					<-loading
					return nil
				})
			})
			<-began
			<-began
		})
		// The command raises the fencing tokens first, which would end the calls by itself.
		epoch := s.topology().Partitions[0].Epoch
		s.beforeRequest = func() {
			if s.topology().Partitions[0].Epoch != epoch {
				beginCalls()
			}
		}
		held, release := s.holdOnce(func(_ int, method string, _ int) bool { return method == "Load" })
		wait, _ := s.startRestore(file)
		<-held
		close(loading)
		if err := <-readErr; !errors.Is(err, clusterkit.ErrUnavailable) {
			t.Errorf("the read returns %v, want ErrUnavailable", err)
		}
		release()
		mustSucceed(t, wait())
		close(restored)
		calls.Wait()
		s.wantRows(rows)
	})
}

func TestRestore_RefusesAStoreBeforeItChangesAnything(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		source := newShop(t, shopConfig{nodes: 1})
		file, used := source.mustBackup(), newShop(t, shopConfig{nodes: 3})
		used.fill("newer-", 1, 0)
		used.Restart(0, 1, 2) // No running process has applied the write.
		used.WaitHealthy()
		degraded := newShop(t, shopConfig{nodes: 3, minInSync: 3})
		mustSucceed(t, degraded.Stop(2))
		for s, want := range map[*shop]string{
			newShop(t, shopConfig{nodes: 1, partitions: 8}):    "this cluster has the partition count 8",
			newShop(t, shopConfig{nodes: 1, hash: "fnv1a"}):    "and the hash fnv1a",
			newShop(t, shopConfig{nodes: 1, lacksStore: true}): "node-0 has no store",
			used:     "--overwrite",
			source:   "--overwrite",
			degraded: "too few in-sync replicas",
		} {
			epoch := s.topology().Partitions[0].Epoch
			for _, isDryRun := range []bool{true, false} {
				_, err := s.restore(t.Context(), file, restoreCmd{DryRun: isDryRun})
				wantContains(t, "restore", fmt.Sprint(err), want)
			}
			if s.topology().Partitions[0].Epoch != epoch {
				t.Errorf("the restore that was refused with %q has begun", want)
			}
		}
		wantContains(t, "restore", used.mustRestore(file, restoreCmd{DryRun: true, Overwrite: true}), "the store")
		used.wantRows(map[string]string{"newer-0": "newer-0"})
	})
}

func TestRestore_HasTablesAndAStoreTogetherOrOnlyTables(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		file, rows := backupOfNewShop(t, true)
		s := newShop(t, shopConfig{nodes: 3, hasTable: true})
		wantApples := func(want int) {
			t.Helper()
			if got, err := s.App(1).stock.Get(t.Context(), "apples"); got != want || err != nil {
				t.Errorf("got %d apples and %v, want %d", got, err, want)
			}
		}
		newer := s.fill("newer-", 20, 0)
		s.mustRestore(file, restoreCmd{Table: []string{"stock"}})
		wantApples(7)
		s.wantRows(newer)

		withoutStore := newShop(t, shopConfig{nodes: 1, hasTable: true, lacksStore: true}).mustBackup()
		wantContains(t, "restore", s.mustRestore(withoutStore, restoreCmd{}), "The backup has no store")
		s.wantRows(newer)

		mustSucceed(t, s.App(0).stock.Set(t.Context(), "apples", 1))
		_, _, interrupt := duringLoad(s, file, true)
		wantContains(t, "restore", fmt.Sprint(interrupt()), "run clusterkit restore - --overwrite")
		wantApples(1)
		s.wantRefusals(rows)
		s.mustRestore(file, restoreCmd{Overwrite: true})
		wantApples(7)
		s.wantRows(rows)
	})
}

func TestRestore_OfAnotherBackupIsTheOnlyWayOutOfAFailedLoad(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		file, _ := backupOfNewShop(t, true)
		s := newShop(t, shopConfig{nodes: 3, hasTable: true})
		rows := s.fill("newer-", 20, 0)
		other := s.mustBackup()
		primary := s.primaryOf(1)
		s.intercept(func(_ context.Context, node int, method string, partition int) error {
			if method == "Load" && partition == 1 && node == primary {
				return errors.New("no such column")
			}
			return nil
		})
		_, err := s.restore(t.Context(), file, restoreCmd{Overwrite: true})
		wantContains(t, "restore", fmt.Sprint(err), "cannot load partition-1", "no such column", "refuses all calls")
		s.slowLoads(0)
		time.Sleep(20 * time.Second)
		if health := s.Node(0).Health(); health.Has(topology.ProblemSuspended) {
			t.Errorf("the backup is at fault, but a node is suspended: %+v", health)
		}

		_, err = execute(t.Context(), &restoreCmd{apiClient: s.client(), Discard: true}, "")
		wantContains(t, "discard", fmt.Sprint(err), "still refuses all calls")
		_, err = s.restore(t.Context(), file, restoreCmd{Table: []string{"stock"}})
		wantContains(t, "restore of a table", fmt.Sprint(err), "a restore of the store is unfinished")
		_, err = s.backup()
		wantContains(t, "backup", fmt.Sprint(err), "a restore of the store is unfinished")
		err = s.Node(0).Admin().SplitPartitions(t.Context(), 8)
		wantContains(t, "split", fmt.Sprint(err), "a restore of the store is unfinished")
		s.wantRefusals(rows)

		s.mustRestore(other, restoreCmd{})
		s.wantRows(rows)
		s.WaitHealthy()
	})
}
