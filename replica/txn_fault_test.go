package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/internal/testutil/leasetest"
)

func dialLedger(l *lab[ledger]) (ledger, *client.Client) {
	host := l.Net.Host("10.0.1.1")
	c, err := client.New([]string{nodeIP(1) + ":8080", nodeIP(2) + ":8080", nodeIP(3) + ":8080"},
		client.WithDialer(func(ctx context.Context, _, address string) (net.Conn, error) {
			return host.DialContext(ctx, address)
		}))
	if err != nil {
		l.T.Fatal(err)
	}
	app := ledger{transact: func(ctx context.Context, tag string, f func(*Txn) error, options ...WriteOption) error {
		return Transact(ctx, c, tag, f, options...)
	}}
	var errs [3]error
	app.accounts, errs[0] = Dial[int](c, "accounts", Options{})
	app.cache, errs[1] = Dial[int](c, "cache", Options{})
	app.lists, errs[2] = Dial[[]int](c, "lists", Options{})
	if err := errors.Join(errs[:]...); err != nil {
		l.T.Fatal(err)
	}
	return app, c
}

func primaryOfTag(l *lab[ledger], tag string) int {
	partition, _ := l.Running()[1].App.accounts.Partition("{" + tag + "}")
	primary := l.Primary(partition)
	for i, node := range l.Running() {
		if node == primary {
			return i
		}
	}
	return 1
}

// txnTags are in several partitions, so that every fault hits a primary.
var txnTags = []string{"a", "b", "c", "d"}

// runTxnsUnderFaults calls step concurrently on nodes and on a client, while nodes crash, are cut off and split
// their partitions. Each fault starts while a step is in flight.
func runTxnsUnderFaults(l *lab[ledger], step func(ctx context.Context, app ledger, tag string) error) {
	t := l.T
	outside, c := dialLedger(l)
	defer c.Close()
	l.Net.SetDelay(time.Millisecond, time.Millisecond)
	var successes atomic.Int64
	during := func(fault func()) {
		var workers sync.WaitGroup
		apps := []ledger{outside, outside}
		for _, node := range l.Running() {
			apps = append(apps, node.App)
		}
		before := successes.Load()
		for _, app := range slices.Repeat(apps, 2) {
			workers.Go(func() {
				for range 12 {
					ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
					err := step(ctx, app, txnTags[rand.N(len(txnTags))])
					cancel()
					if err == nil {
						successes.Add(1)
					} else if !errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrUnknown) {
						t.Errorf("a transaction failed with %v", err)
					}
				}
			})
		}
		for start := time.Now(); successes.Load() < before+10 && time.Since(start) < time.Minute; {
			time.Sleep(time.Millisecond)
		}
		fault()
		workers.Wait()
		if count := successes.Load() - before; count < 60 {
			t.Errorf("only %d of 120 transactions succeeded", count)
		}
	}
	for _, tag := range txnTags[:2] {
		victim := primaryOfTag(l, tag)
		during(func() { l.Crash(victim) })
		l.Start(victim)
		l.Healthy()

		victim = primaryOfTag(l, tag)
		during(func() { l.Net.Isolate(nodeIP(victim)) })
		l.Net.Heal()
		l.Net.SetDelay(time.Millisecond, time.Millisecond)
		l.Healthy()
	}
	during(func() { l.Split(12) })
	l.Healthy()
}

func TestTransact_KeepsTheBankBalancedUnderFaults(t *testing.T) {
	runLab(t, 3, false, declareLedger, func(l *lab[ledger]) {
		t := l.T
		// Half of the accounts are in a PrimaryOnly table.
		audit := func(ctx context.Context, app ledger, tag string) error {
			return app.transact(ctx, tag, func(txn *Txn) error {
				sum := 0
				for _, table := range []*Table[int]{app.accounts, app.cache} {
					for entry, err := range table.In(txn).Scan("{" + tag + "}") {
						if err != nil {
							return err
						}
						sum += entry.Value
					}
				}
				if sum != 0 {
					return fmt.Errorf("the accounts of %s add up to %d", tag, sum)
				}
				return nil
			})
		}
		runTxnsUnderFaults(l, func(ctx context.Context, app ledger, tag string) error {
			if rand.N(4) == 0 {
				return audit(ctx, app, tag)
			}
			amount := 1 + rand.N(100)
			return app.transact(ctx, tag, func(txn *Txn) error {
				transfer := func(delta int) error {
					table := []*Table[int]{app.accounts, app.cache}[rand.N(2)]
					return addInTxn(table.In(txn), fmt.Sprint("{", tag, "}", rand.N(2)), delta)
				}
				return errors.Join(transfer(-amount), transfer(amount))
			})
		})
		for _, tag := range txnTags {
			expectTxnError(t, "the final audit", audit(t.Context(), l.Running()[1].App, tag), nil)
		}
	})
}

// appendTxn is a transaction that reads two lists, and may append its index in the history to them.
type appendTxn struct {
	started, ended time.Time
	reads          map[string][]int
	appends        []string
	err            error
}

func TestTransact_ListAppendHistoryIsStrictlySerializable(t *testing.T) {
	leasetest.Each(t, testTransactListAppendHistoryIsStrictlySerializable)
}

func testTransactListAppendHistoryIsStrictlySerializable(t *testing.T, minLease time.Duration) {
	withLease := func(o *clusterkit.Options) { o.Failover.MinLease = minLease }
	runLabWith(t, 3, false, withLease, declareLedger, func(l *lab[ledger]) {
		var mu sync.Mutex
		var history []*appendTxn
		runTxnsUnderFaults(l, func(ctx context.Context, app ledger, tag string) error {
			op := &appendTxn{started: time.Now()}
			mu.Lock()
			id := len(history)
			history = append(history, op)
			mu.Unlock()
			order := rand.Perm(3)
			keys := []string{fmt.Sprint("{", tag, "}", order[0]), fmt.Sprint("{", tag, "}", order[1])}
			op.appends = keys[:rand.N(3)]
			op.err = app.transact(ctx, tag, func(txn *Txn) error {
				op.reads = make(map[string][]int)
				for _, key := range keys {
					op.reads[key], _ = app.lists.In(txn).Get(key)
				}
				for _, key := range op.appends {
					_ = app.lists.In(txn).Set(key, append(slices.Clone(op.reads[key]), id))
				}
				return nil
			})
			op.ended = time.Now()
			return op.err
		})
		final := make(map[string][]int)
		for entry, err := range l.Running()[1].App.lists.Scan(l.T.Context(), "") {
			expectTxnError(l.T, "Scan", err, nil)
			final[entry.Key] = entry.Value
		}
		expectTxnError(l.T, "the history", checkAppendHistory(history, final), nil)
	})
}

// checkAppendHistory searches for a serial order that explains the reads and respects real time.
func checkAppendHistory(history []*appendTxn, final map[string][]int) error {
	pending := make(map[int]*appendTxn)
	for id, op := range history {
		applied := len(op.appends) > 0 && slices.Contains(final[op.appends[0]], id)
		if op.err == nil || (applied && errors.Is(op.err, ErrUnknown)) {
			pending[id] = op
		}
	}
	state := make(map[string][]int)
	// A transaction may be next if it has read the current state, and no other one must precede it.
	mayBeNext := func(op *appendTxn) bool {
		for key, list := range op.reads {
			if !slices.Equal(list, state[key]) {
				return false
			}
		}
		for _, other := range pending {
			overwrites := slices.ContainsFunc(op.appends, func(key string) bool {
				list, read := other.reads[key]
				return read && len(list) <= len(state[key])
			})
			if other != op && (overwrites || (other.err == nil && other.ended.Before(op.started))) {
				return false
			}
		}
		return true
	}
	for len(pending) > 0 {
		count := len(pending)
		for id := range history {
			if op := pending[id]; op != nil && mayBeNext(op) {
				for _, key := range op.appends {
					state[key] = append(state[key], id)
				}
				delete(pending, id)
			}
		}
		if len(pending) == count {
			return fmt.Errorf("%d transactions have no serial order after the state %v", count, state)
		}
	}
	if fmt.Sprint(state) != fmt.Sprint(final) {
		return fmt.Errorf("the lists are %v, want %v", final, state)
	}
	return nil
}

func TestTransact_DiscardsAPrimaryOnlyReadThatAFailoverLoses(t *testing.T) {
	runLab(t, 3, false, declareLedger, func(l *lab[ledger]) {
		t, ctx := l.T, l.T.Context()
		app, c := dialLedger(l)
		defer c.Close()
		expectTxnError(t, "Set", app.accounts.Set(ctx, "{a}", 0), nil)
		primary := primaryOfTag(l, "a")
		for i := range l.Running() {
			if i != primary {
				l.Net.Cut(nodeIP(primary), nodeIP(i))
			}
		}
		err := app.transact(ctx, "a", func(txn *Txn) error { return app.cache.In(txn).Set("{a}", 1) })
		expectTxnError(t, "a transaction on a PrimaryOnly table", err, nil)
		short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
		defer cancel()
		err = app.transact(short, "a", func(txn *Txn) error {
			return errors.Join(app.cache.In(txn).Set("{a}mixed", 1), app.accounts.In(txn).Set("{a}mixed", 1))
		})
		expectTxnError(t, "a mixed transaction without followers", err, ErrUnknown)

		var seen []int
		err = app.transact(ctx, "a", func(txn *Txn) error {
			value, _ := app.cache.In(txn).Get("{a}")
			seen = append(seen, value)
			if len(seen) == 1 {
				l.Crash(primary)
				// The new log grows past the index of the read, so only the epoch shows that the read is stale.
				for i := range 5 {
					expectTxnError(t, "Set", app.accounts.Set(ctx, "{a}other", i), nil)
				}
			}
			return addInTxn(app.accounts.In(txn), "{a}", value)
		})
		if err != nil || !slices.Equal(seen, []int{1, 0}) {
			t.Errorf("got %v after reading %v, want nil after [1 0]", err, seen)
		}
		expectNumber(t, app.accounts, "{a}", 0)
	})
}

func TestTransact_NeedsOneRoundTripMoreThanSet(t *testing.T) {
	runLab(t, 3, true, declareLedger, func(l *lab[ledger]) {
		t, ctx := l.T, l.T.Context()
		app, c := dialLedger(l)
		defer c.Close()
		const delay = 2 * time.Millisecond
		l.Net.SetDelay(delay, 0)
		expectTxnError(t, "Set", app.accounts.Set(ctx, "{a}x", 0), nil)
		start := time.Now()
		expectTxnError(t, "Set", app.accounts.Set(ctx, "{a}x", 0), nil)
		setTime := time.Since(start)
		start = time.Now()
		err := app.transact(ctx, "a", func(txn *Txn) error {
			view := app.accounts.In(txn)
			_, err := view.GetMany("{a}x", "{a}y")
			return errors.Join(err, addInTxn(view, "{a}x", -1), addInTxn(view, "{a}y", 1))
		})
		if elapsed := time.Since(start); err != nil || elapsed >= setTime+3*delay {
			t.Errorf("the transaction returned %v after %v, and a Set takes %v", err, elapsed, setTime)
		}
	})
}
