package replica

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
)

// combiningLab has a table whose method calls the function that the test has registered under its argument.
type combiningLab struct {
	*apiLab
	functions sync.Map
	lastID    atomic.Int64
	client    *client.Client
	table     *Table[int]
	method    Call[int64, int]
}

// modifier is Update, or its equivalent with a Method.
type modifier func(ctx context.Context, key string, f func(*int, *KeyState) error, options ...WriteOption) (int, error)

func (l *combiningLab) declare(node *clusterkit.ClusterKit) {
	Method(New[int](node, "hot", Options{}), "run", func(n *int, state *KeyState, id int64) (int, error) {
		f, _ := l.functions.Load(id)
		err := f.(func(*int, *KeyState) error)(n, state)
		return *n, err
	})
}

func (l *combiningLab) callMethod(
	ctx context.Context, key string, f func(*int, *KeyState) error, options ...WriteOption,
) (int, error) {
	id := l.lastID.Add(1)
	l.functions.Store(id, f)
	return l.method(ctx, key, id, options...)
}

func runCombining(t *testing.T, test func(*combiningLab)) {
	l := &combiningLab{}
	runAPI(t, apiConfig{declare: l.declare}, func(api *apiLab) {
		l.apiLab = api
		var err error
		l.client = l.NewClient()
		l.table, err = Dial[int](l.client, "hot", Options{})
		must(l.T, err)
		l.method = Method[int, int64, int](l.table, "run", nil)
		l.Net.SetDelay(0, 0)
		test(l)
	})
}

// block starts a call whose function blocks the key. It fails once the returned function is called.
func (l *combiningLab) block(ctx context.Context, modify modifier, key string) (release func()) {
	entered, released := make(chan struct{}), make(chan struct{})
	enter := sync.OnceFunc(func() { close(entered) })
	var caller sync.WaitGroup
	caller.Go(func() {
		_, _ = modify(ctx, key, func(*int, *KeyState) error {
			enter()
			<-released
			return errRefusedByTest
		})
	})
	<-entered
	return func() {
		close(released)
		caller.Wait()
	}
}

// inOneRound makes count calls wait for a key together, in order.
func (l *combiningLab) inOneRound(modify modifier, key string, count int, call func(i int)) {
	release := l.block(l.ctx, modify, key)
	var callers sync.WaitGroup
	for i := range count {
		callers.Go(func() { call(i) })
		synctest.Wait()
	}
	release()
	callers.Wait()
}

func TestCombining_IsInvisible(t *testing.T) {
	runCombining(t, func(l *combiningLab) {
		for name, modify := range map[string]modifier{"update": l.table.Update, "method": l.callMethod} {
			l.checkEvents(modify, "{events}"+name)
			l.checkRepetitions(modify, "repeated-"+name)
			l.checkCancellation(modify, "canceled-"+name)
		}
		l.checkStaleCalls()
		l.checkRetryThatExits()
		l.checkCanceledUpdates()
		l.checkAbandonedTransactions()
		l.checkLargeRound()
		l.checkFullDisk()
	})
}

// checkEvents checks that each change of a round is an event, after which a watch can resume.
func (l *combiningLab) checkEvents(modify modifier, key string) {
	actions := []string{"", "expire", "refuse", "delete", "delete", "", "", "delete", "", "delete"}
	want := []int{1, 2, 0, 1, 2, 0, 1, 0}
	var cursor Cursor
	for event, err := range l.table.WatchPrefix(l.ctx, key) {
		must(l.T, err)
		cursor = event.Cursor
		break
	}
	l.inOneRound(modify, key, len(actions), func(i int) {
		_, _ = modify(l.ctx, key, func(n *int, state *KeyState) error {
			return incrementAndAct(n, state, actions[i])
		})
	})

	var got []int
	var revision uint64
	for range len(want) + 1 {
		for event, err := range l.table.WatchPrefix(l.timeout(100*time.Millisecond), key, ResumeFrom(cursor)) {
			if err != nil {
				break
			}
			if event.Revision <= revision || (event.Type == EventDelete) != (event.Value == 0) {
				l.T.Errorf("%s: the event %+v follows revision %d", key, event, revision)
			}
			got = append(got, event.Value)
			revision = event.Revision
			cursor = event.Cursor
			break
		}
	}
	if !slices.Equal(got, want) {
		l.T.Errorf("%s: the watch delivered %v, want %v", key, got, want)
	}
	_, err := l.table.Get(l.ctx, key)
	wantError(l.T, err, ErrNotFound)
}

// countRuns returns incrementNumber with a counter.
func countRuns(runs *atomic.Int64) func(*int, *KeyState) error {
	return func(n *int, state *KeyState) error {
		runs.Add(1)
		return incrementNumber(n, state)
	}
}

// checkRepetitions checks that calls with used idempotency keys make no other function run again.
func (l *combiningLab) checkRepetitions(modify modifier, key string) {
	const count = 10
	firstID := l.lastID.Load() + 1
	for i := range count {
		_, err := modify(l.ctx, key, incrementNumber, WithIdempotencyKey(fmt.Sprint(i)))
		must(l.T, err)
	}
	isMethod := l.lastID.Load() >= firstID
	repeat := func(i int) (int, error) {
		if isMethod {
			return l.method(l.ctx, key, firstID+int64(i), WithIdempotencyKey(fmt.Sprint(i)))
		}
		return modify(l.ctx, key, incrementNumber, WithIdempotencyKey(fmt.Sprint(i)))
	}
	var runs atomic.Int64
	l.inOneRound(modify, key, 2*count, func(i int) {
		if i%2 == 0 {
			_, err := modify(l.ctx, key, countRuns(&runs))
			wantNoError(l.T, err)
		} else if got, err := repeat(i / 2); got != i/2+1 || err != nil {
			l.T.Errorf("%s: repetition %d returned %d, %v", key, i/2, got, err)
		}
	})
	if runs.Load() != count {
		l.T.Errorf("%s: %d calls ran their functions %d times", key, count, runs.Load())
	}
}

func (l *combiningLab) checkStaleCalls() {
	const count = 20
	var runs atomic.Int64
	outdated := l.dialWithPosition("hot", replog.Position{Index: 1 << 30})
	run := Method[int, int64, int](outdated, "run", nil)
	id := l.lastID.Add(1)
	l.functions.Store(id, countRuns(&runs))
	l.inOneRound(l.callMethod, "stale", count, func(int) {
		_, err := run(l.ctx, "stale", id)
		wantNoError(l.T, err)
	})
	if runs.Load() != count {
		l.T.Errorf("%d stale calls ran the method %d times", count, runs.Load())
	}
}

// checkRetryThatExits checks that a fault in a retry does not hide the effect of the first attempt.
func (l *combiningLab) checkRetryThatExits() {
	l.functions.Store(int64(0), func(n *int, state *KeyState) error {
		if state.Exists() {
			runtime.Goexit()
		}
		return incrementNumber(n, state)
	})
	const cborZero, cborOne = "\x00", "\x01"
	request := protocol.Request{
		Op:     protocol.OpMethod,
		Keys:   []protocol.Key{l.table.raw.Key("retried")},
		Write:  protocol.Write{Calls: []protocol.Call{l.table.raw.DB().Router().NewCall(l.ctx, "", 0)}},
		Method: protocol.Method{Name: "run", Argument: []byte(cborZero)},
	}
	for attempt := range 2 {
		request.Write.Calls[0].Attempt = attempt
		response, err := l.table.raw.Send(l.ctx, "retried", &request)
		if err != nil || string(response.Result) != cborOne {
			l.T.Errorf("attempt %d returned %x, %v; want 1", attempt, response.Result, err)
		}
	}
}

// checkCancellation checks that a caller does not delay the next one, whenever it leaves.
func (l *combiningLab) checkCancellation(modify modifier, key string) {
	l.Net.SetDelay(time.Millisecond, 0)
	defer l.Net.SetDelay(0, 0)
	for delay := time.Millisecond / 2; delay < 8*time.Millisecond; delay += time.Millisecond {
		ctx, cancel := context.WithCancel(l.ctx)
		time.AfterFunc(delay, cancel)
		_, _ = modify(ctx, key, func(*int, *KeyState) error {
			time.Sleep(2 * time.Millisecond)
			return nil
		})
		started := time.Now()
		_, err := modify(l.ctx, key, incrementNumber)
		must(l.T, err)
		if took := time.Since(started); took > 100*time.Millisecond {
			l.T.Errorf("%s: a cancellation after %v has delayed the next call by %v", key, delay, took)
		}
	}
}

func (l *combiningLab) checkCanceledUpdates() {
	for _, result := range []error{nil, context.Canceled} {
		ctx, cancel := context.WithCancel(l.ctx)
		_, err := l.table.Update(ctx, "left", func(*int, *KeyState) error {
			cancel()
			return result
		})
		wantError(l.T, err, ErrUnavailable, context.Canceled)
	}
	_, err := l.table.Get(l.ctx, "left")
	wantError(l.T, err, ErrNotFound)

	// The first caller leaves while the write with its failed call is pending.
	ctx, cancel := context.WithCancel(l.ctx)
	defer cancel()
	l.inOneRound(l.table.Update, "left", 2, func(i int) {
		if i == 0 {
			_, err := l.table.Update(ctx, "left", func(*int, *KeyState) error { return errRefusedByTest })
			wantError(l.T, err, ErrUnavailable, context.Canceled)
			return
		}
		_, err := l.table.Update(l.ctx, "left", func(*int, *KeyState) error {
			cancel()
			time.Sleep(time.Millisecond)
			return nil
		})
		wantNoError(l.T, err)
	})

	release := l.block(l.timeout(10*time.Millisecond), l.table.Update, "overdue")
	defer release()
	_, err = l.table.Update(l.timeout(100*time.Millisecond), "overdue", incrementNumber)
	wantNoError(l.T, err)
}

// checkAbandonedTransactions checks that a transaction with priority stops delaying others when its caller leaves.
func (l *combiningLab) checkAbandonedTransactions() {
	l.Net.SetDelay(time.Millisecond, 0)
	defer l.Net.SetDelay(0, 0)
	for _, tag := range []string{"returns", "blocks", "exits", "awaits its lock"} {
		key := "{" + tag + "}"
		increment := func(txn *Txn) error { return addInTxn(l.table.In(txn), key, 1) }
		ctx, cancel := context.WithCancel(l.ctx)
		left := make(chan struct{})
		leave := func() {
			cancel()
			close(left)
		}
		runs := 0
		abandoned := func(txn *Txn) error {
			runs++
			err := increment(txn)
			switch {
			case runs <= protocol.ConflictsBeforePriority:
				wantNoError(l.T, l.table.Set(l.ctx, key, runs))
				if runs == protocol.ConflictsBeforePriority && tag == "awaits its lock" {
					// The commit takes 2 ms, the pause less than 1 ms, and the request for the lock 2 ms.
					time.AfterFunc(4*time.Millisecond, leave)
				}
			case tag == "returns":
				leave()
			case tag == "blocks":
				leave()
				time.Sleep(250 * time.Millisecond) // the lock timeout
			case tag == "exits":
				close(left)
				runtime.Goexit()
			}
			return err
		}
		var caller sync.WaitGroup
		caller.Go(func() { wantError(l.T, Transact(ctx, l.client, tag, abandoned), context.Canceled) })
		<-left
		started := time.Now()
		must(l.T, Transact(l.ctx, l.client, tag, increment))
		if took := time.Since(started); took > 100*time.Millisecond {
			l.T.Errorf("an abandoned transaction that %s has delayed the next one by %v", tag, took)
		}
		caller.Wait()
		cancel()
	}
}

// checkLargeRound checks calls whose idempotency records do not fit in one write.
func (l *combiningLab) checkLargeRound() {
	const count = protocol.MaxWriteBytes / (3 * MaxKeyBytes)
	key := strings.Repeat("k", MaxKeyBytes)
	l.inOneRound(l.table.Update, key, count, func(i int) {
		got, err := l.table.Update(l.ctx, key, incrementNumber, WithIdempotencyKey(fmt.Sprintf("%0256d", i)))
		if got != i+1 || err != nil {
			l.T.Errorf("call %d of a large round returned %d, %v", i, got, err)
		}
	})
}

// checkFullDisk checks that only the calls that add data fail with ErrFull.
func (l *combiningLab) checkFullDisk() {
	must(l.T, l.table.SetMany(l.ctx, map[string]int{"update": 1, "method": 1}))
	for i := range l.disks {
		l.disks[i].full.Store(true)
	}
	for key, modify := range map[string]modifier{"update": l.table.Update, "method": l.callMethod} {
		l.Await(time.Minute, "the disks are full", func() bool {
			return errors.Is(l.table.Set(l.ctx, key, 1), ErrFull)
		})
		actions := []string{"refuse", "delete", ""}
		want := []error{errRefusedByTest, nil, ErrFull}
		l.inOneRound(modify, key, len(actions), func(i int) {
			_, err := modify(l.ctx, key, func(n *int, state *KeyState) error {
				return incrementAndAct(n, state, actions[i])
			})
			wantError(l.T, err, want[i])
		})
	}
}

func TestMethod_ThatBlocksStallsNeitherCallersNorStop(t *testing.T) {
	runCombining(t, func(l *combiningLab) {
		tag := "{" + l.keyOn(1) + "}"
		for i := range service.MaxRunningMethods() {
			defer l.block(l.timeout(time.Minute), l.callMethod, fmt.Sprint(tag, i))()
		}
		_, err := l.callMethod(l.timeout(time.Second), tag, incrementNumber)
		wantError(l.T, err, ErrUnavailable, ErrOverloaded)

		node := l.kit(1)
		var stopping sync.WaitGroup
		stopping.Go(func() { l.Stop(1) })
		select {
		case <-node.Done():
			stopping.Wait()
		case <-time.After(20 * time.Second):
			l.T.Error("the node does not stop")
		}
	})
}
