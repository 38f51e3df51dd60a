package replica

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// slowRun is longer than a key lock without priority.
const slowRun = 300 * time.Millisecond

// startRival repeats a call in the background. stop returns the duration of the longest call.
func startRival(t *testing.T, call func(n int) error) (stop func() time.Duration) {
	var stopped atomic.Bool
	var longest time.Duration
	var rival sync.WaitGroup
	rival.Go(func() {
		for n := 0; !stopped.Load(); n++ {
			started := time.Now()
			wantNoError(t, call(n))
			longest = max(longest, time.Since(started))
			time.Sleep(slowRun / 4)
		}
	})
	return func() time.Duration {
		stopped.Store(true)
		rival.Wait()
		return longest
	}
}

func wantRunWithPriority(t *testing.T, name string, runs int, err error) {
	t.Helper()
	if want := protocol.ConflictsBeforePriority + 1; runs != want || err != nil {
		t.Errorf("%s: got %v after %d runs, want success after %d", name, err, runs, want)
	}
}

func TestPriority_NoWriterStarvesASlowTransaction(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		const key = "{a}/hot"
		remote, node := l.dial(), l.on(1)
		for name, write := range map[string]func(int) error{
			"Set":     func(n int) error { return node.numbers.Set(l.ctx, key, n) },
			"SetMany": func(n int) error { return node.numbers.SetMany(l.ctx, map[string]int{key: n, "{a}x": n}) },
			"Update":  func(int) error { return errorOfCall(node.numbers.Update(l.ctx, key, incrementNumber)) },
			"method":  func(int) error { return errorOfCall(node.add(l.ctx, key, 1)) },
			"insert and Delete": func(n int) error {
				wantNoError(l.T, node.numbers.Delete(l.ctx, fmt.Sprint(key, n-1)))
				return node.numbers.Set(l.ctx, fmt.Sprint(key, n), n)
			},
			"Transact": func(int) error {
				return remote.transact(l.ctx, func(t TxnTable[int]) error { return addInTxn(t, key, 1) })
			},
		} {
			stopRival := startRival(l.T, write)
			stopUnrelated := startRival(l.T, func(int) error {
				wantNoError(l.T, errorOfCall(node.numbers.Update(l.ctx, "{a}y", incrementNumber)))
				return remote.transact(l.ctx, func(t TxnTable[int]) error { return addInTxn(t, "{a}y", 1) })
			})
			runs := 0
			err := remote.transact(l.ctx, func(t TxnTable[int]) error {
				runs++
				defer time.Sleep(slowRun)
				return t.Set("{a}total", len(scanInTxn(t, "{a}/")))
			})
			wantRunWithPriority(l.T, name, runs, err)
			if rival, unrelated := stopRival(), stopUnrelated(); rival > slowRun*3/2 || unrelated > slowRun/4 {
				l.T.Errorf("%s took %v, and a write of another key took %v", name, rival, unrelated)
			}
		}
	})
}

func TestPriority_FollowsChangingReadsAndCoversUpdates(t *testing.T) {
	runLab(t, 3, true, declareLedger, func(l *lab[ledger]) {
		t, ctx, app := l.T, l.T.Context(), l.Running()[1].App
		for _, table := range []*Table[int]{app.accounts, app.cache} {
			var rivals sync.WaitGroup
			runs := 0
			disturb := func(keys ...string) {
				for _, key := range keys {
					rivals.Go(func() { wantNoError(t, table.Set(ctx, key, 1)) })
				}
				runs++
				time.Sleep(slowRun)
			}
			err := app.transact(ctx, "a", func(txn *Txn) error {
				key, prefix := fmt.Sprint("{a}key", runs), fmt.Sprint("{a}prefix", runs)
				scanInTxn(table.In(txn), prefix)
				defer disturb(key, prefix+"/new")
				return errorOfCall(table.In(txn).GetMany(key))
			})
			wantRunWithPriority(t, "a read-only transaction", runs, err)

			runs = 0
			_, err = table.Update(ctx, "plain", func(*int, *KeyState) error {
				disturb("plain")
				return nil
			})
			wantRunWithPriority(t, "Update", runs, err)
			rivals.Wait()
		}
	})
}

func TestPriority_SlowTransactionsTakeTurnsWithWriters(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		remote := l.dial()
		stop := startRival(l.T, func(n int) error { return remote.numbers.Set(l.ctx, "{a}", n, WithTTL(time.Hour)) })
		var slow sync.WaitGroup
		for range 5 {
			slow.Go(func() {
				runs := 0
				err := remote.transact(l.ctx, func(t TxnTable[int]) error {
					runs++
					defer time.Sleep(slowRun)
					return addInTxn(t, "{a}", 1)
				})
				wantRunWithPriority(l.T, "Transact", runs, err)
			})
		}
		slow.Wait()
		if longest := stop(); longest > slowRun*3/2 {
			l.T.Errorf("a write took %v", longest)
		}
	})
}

func TestPriority_DelaysOnlyKeysThatTheRoleMayWrite(t *testing.T) {
	runAPI(t, apiConfig{adjust: configureRoles}, func(l *apiLab) {
		remote, numbers := l.dialAs("tenant"), l.on(1).numbers
		runs := 0
		run := func(t TxnTable[int]) error {
			runs++
			scanInTxn(t, "{a}/own/")
			scanInTxn(t, "{a}/shared/")
			if runs > protocol.ConflictsBeforePriority+1 {
				return nil
			}
			for key, waits := range map[string]bool{
				"{a}/own/1": runs > protocol.ConflictsBeforePriority, "{a}/shared/1": false,
			} {
				ctx, cancel := context.WithTimeout(l.ctx, 50*time.Millisecond)
				if err := numbers.Set(ctx, key, runs); (err != nil) != waits {
					l.T.Errorf("run %d: a write of %s returned %v", runs, key, err)
				}
				cancel()
			}
			return nil
		}
		must(l.T, remote.transact(l.ctx, run))
		runs = 0
		must(l.T, Transact(l.contextOf(1, "tenant"), l.kit(1), "a", func(txn *Txn) error {
			return run(numbers.In(txn))
		}))
	})
}

func TestPriority_CoversKeysThatAreWrittenWithoutARead(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		remote := l.dial()
		defer startRival(l.T, func(n int) error { return remote.numbers.Set(l.ctx, "{a}hot", n) })()
		defer startRival(l.T, func(n int) error { return remote.numbers.Set(l.ctx, "{a}total", n) })()
		for range 4 { // One of these always has priority for the total.
			defer startRival(l.T, func(int) error {
				return remote.transact(l.ctx, func(t TxnTable[int]) error {
					defer time.Sleep(3 * slowRun)
					return addInTxn(t, "{a}total", 1)
				})
			})()
		}
		time.Sleep(7 * slowRun)
		runs := 0
		err := remote.transact(l.ctx, func(t TxnTable[int]) error {
			runs++
			defer time.Sleep(slowRun)
			return t.Set("{a}total", len(scanInTxn(t, "{a}hot")))
		})
		wantRunWithPriority(l.T, "Transact", runs, err)
	})
}
