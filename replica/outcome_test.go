package replica

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
)

// If two calls got one revision, IfRevision would let the first caller overwrite the second one's change.
func TestReturnRevision_IdentifiesTheValueOfAConcurrentCall(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		l.Net.SetDelay(time.Millisecond, 0)
		for name, increment := range map[string]func(string, WriteOption) error{
			"update": func(key string, option WriteOption) error {
				_, err := a.numbers.Update(l.ctx, key, incrementNumber, option)
				return err
			},
			"method": func(key string, option WriteOption) error {
				_, err := a.act(l.ctx, key, "sleep", option)
				return err
			},
		} {
			var revisions [8]uint64
			var callers sync.WaitGroup
			for i := range revisions {
				callers.Go(func() { wantNoError(l.T, increment(name, ReturnRevision(&revisions[i]))) })
			}
			callers.Wait()
			seen := make(map[uint64]bool)
			for _, revision := range revisions {
				seen[revision] = true
			}
			if len(seen) != len(revisions) {
				l.T.Errorf("%s: several changes have the same revision: %v", name, revisions)
			}
			l.wantNumber(a, name, len(revisions))
		}
	})
}

// An errgroup cancels its context with the error of another call.
func TestCall_DoesNotReportTheOutcomeOfAnotherCall(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		key := l.keyOn(2)
		must(l.T, a.numbers.Set(l.ctx, key, 1))
		l.disks[2].delay.Store(int64(20 * time.Millisecond))
		for _, cause := range []error{ErrUnavailable, ErrNotFound, ErrConditionFailed} {
			for name, call := range map[string]func(context.Context) error{
				"Set": func(ctx context.Context) error { return a.numbers.Set(ctx, key, 2) },
				"Update": func(ctx context.Context) error {
					_, err := a.numbers.Update(ctx, key, incrementNumber)
					return err
				},
			} {
				ctx, cancel := context.WithCancelCause(l.ctx)
				time.AfterFunc(10*time.Millisecond, func() { cancel(cause) })
				err := call(ctx)
				wantError(l.T, err, ErrUnknown, context.Canceled)
				if errors.Is(err, cause) {
					l.T.Errorf("%s may have taken effect, and its error matches %q", name, cause)
				}
				must(l.T, a.numbers.Set(l.ctx, key, 1))
			}
		}
		ctx, cancel := context.WithCancelCause(l.ctx)
		cancel(ErrNotFound)
		if _, err := a.numbers.Get(ctx, key); errors.Is(err, ErrNotFound) {
			l.T.Errorf("Get reports an existing key as absent: %v", err)
		}
	})
}

func TestWatch_EndsIfAnotherWatchHasCanceledItsContext(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		unreachable := New[int](newUnstartedNode(l.T), "numbers", Options{})
		outage := errorOfFirst(unreachable.Watch(l.ctx, "key"))
		wantError(l.T, outage, ErrUnavailable)
		ctx, cancel := context.WithCancelCause(l.ctx)
		cancel(outage)
		for _, err := range a.numbers.Watch(ctx, "key") {
			if !errors.Is(err, context.Canceled) || errors.Is(err, ErrUnavailable) {
				l.T.Fatalf("Watch yields %v, want only context.Canceled", err)
			}
		}
		for _, err := range a.numbers.WatchPrefix(ctx, "") {
			if !errors.Is(err, context.Canceled) || errors.Is(err, ErrUnavailable) {
				l.T.Fatalf("WatchPrefix yields %v, want only context.Canceled", err)
			}
		}
	})
}

func TestGetStale_RespectsMaxAgeForUncommittedPrimaryOnlyWrites(t *testing.T) {
	var views [4]*Table[int]
	declare := func(node *clusterkit.ClusterKit) {
		views[nodeNumber(node.GetMyNodeID())] = New[int](node, "views", Options{PrimaryOnly: true})
	}
	runAPI(t, apiConfig{declare: declare}, func(l *apiLab) {
		const maxAge = 50 * time.Millisecond
		key := l.keyOn(1)
		must(l.T, l.on(1).numbers.Set(l.ctx, key, 1))
		for _, follower := range []int{2, 3} {
			l.disks[follower].stuck.Store(true)
			defer l.disks[follower].stuck.Store(false)
		}
		must(l.T, views[1].Set(l.ctx, key, 7))
		time.Sleep(2 * maxAge)
		_, err := l.on(1).numbers.GetStale(l.ctx, key, maxAge)
		must(l.T, err)
		for range 3 {
			if got, err := views[1].GetStale(l.ctx, key, maxAge); got != 7 || err != nil {
				l.T.Errorf("GetStale = %d, %v; want 7", got, err)
			}
		}
	})
}

// Fences depend on this: a primary that has served a caller knows all epochs that the caller knows.
func TestMethod_WaitsForTheTopologyOfItsCaller(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		a, key := l.on(1), l.keyOn(1)
		routes := a.numbers.raw.DB().Router().Cluster().Routes()
		partition := routes.Locate(key)
		_, epoch := routes.Primary(partition)
		must(l.T, a.numbers.Set(l.ctx, key, 1))
		read, err := a.numbers.raw.Send(l.ctx, key, &protocol.Request{Op: protocol.OpGet})
		must(l.T, err)
		request := protocol.Request{
			Op: protocol.OpMethod, Partition: partition, PartitionCount: 6, TopologyVersion: routes.Version() + 100,
			Keys:   []protocol.Key{a.numbers.raw.Key(key)},
			Write:  protocol.Write{Calls: []protocol.Call{{Epoch: epoch, Since: read.Position}}},
			Method: protocol.Method{Name: "add", Argument: []byte{1}},
		}
		var response protocol.Response
		a.numbers.service.HandleLocal(l.ctx, &request, &response)
		if response.Status != protocol.StatusRedirect {
			l.T.Errorf("the status is %d, want StatusRedirect", response.Status)
		}
		l.wantNumber(a, key, 1)
	})
}

func TestMethod_IsNotSentToAThirdNode(t *testing.T) {
	t.Parallel()
	var cluster *lab[*Table[int]]
	var victims sync.Map
	setup := func(node *clusterkit.ClusterKit) *Table[int] {
		table := New[int](node, "numbers", Options{})
		Method(table, "crash", func(*int, *KeyState, int) (int, error) {
			number := nodeNumber(node.GetMyNodeID())
			if _, crashed := victims.LoadOrStore(number, true); !crashed {
				cluster.Crash(number)
			}
			return 0, nil
		})
		return table
	}
	runLab(t, 5, false, setup, func(l *lab[*Table[int]]) {
		cluster = l
		table, err := Dial[int](l.NewClient(), "numbers", Options{Timeout: time.Minute})
		if err != nil {
			l.T.Fatal(err)
		}
		_, err = Method[int, int, int](table, "crash", nil)(l.T.Context(), "key", 0)
		if !errors.Is(err, ErrUnknown) || !strings.Contains(err.Error(), "not sent to another one") {
			l.T.Errorf("got the error %v, want ErrUnknown because of the failed nodes", err)
		}
		if running := len(l.Running()); running != 3 {
			l.T.Errorf("%d of 5 nodes are running, want 3", running)
		}
	})
}

func TestClient_CannotWriteInternalTables(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit) {
		New[int](node, "jobs", Options{}).Reconcile(func(context.Context, string, int) (time.Duration, error) {
			return 0, nil
		})
	}
	runAPI(t, apiConfig{declare: declare}, func(l *apiLab) {
		jobs, err := Dial[int](l.NewClient(), "jobs", Options{})
		must(l.T, err)
		key := protocol.Key{Table: protocol.SuspectTable("jobs"), Name: "key"}
		_, err = jobs.raw.Send(l.ctx, key.Name, &protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
			Calls:     []protocol.Call{jobs.raw.DB().Router().NewCall(l.ctx, "", 0)},
			Mutations: []protocol.Mutation{{Key: key, Value: []byte(`{"parked":true}`)}},
		}})
		wantError(l.T, err, ErrDenied)
		_, err = jobs.Parked(l.ctx)
		must(l.T, err)
	})
}

func TestWatchPrefix_ListsTheReachablePartitions(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		must(l.T, l.kit(1).Admin().SplitPartitions(l.ctx, 12))
		must(l.T, l.kit(1).Admin().SplitPartitions(l.ctx, 24))
		l.awaitBalance()
		a := l.dial(client.WithDialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
			if !strings.HasPrefix(addr, nodeIP(1)+":") {
				return nil, errors.New("the test refuses the connection")
			}
			return l.Net.Host(clientIP).DialContext(ctx, addr)
		}))
		_, err := a.numbers.Update(l.ctx, l.keyOn(1), incrementNumber) // It verifies the table.
		must(l.T, err)
		missing := make(map[string]bool)
		for i := range 200 {
			key := fmt.Sprint("listed-", i)
			must(l.T, l.on(1).numbers.Set(l.ctx, key, 1))
			partition, err := l.on(1).numbers.Partition(key)
			must(l.T, err)
			if l.kit(1).Snapshot().Partitions[partition].Primary == "node-1" {
				missing[key] = true
			}
		}
		for event := range a.numbers.WatchPrefix(l.timeout(time.Minute), "listed-") {
			delete(missing, event.Key)
			if len(missing) == 0 {
				return
			}
		}
		l.T.Errorf("the watch has not listed %d keys of reachable partitions", len(missing))
	})
}

func TestUpdate_ReportsAnUnreadableFirstResultAsAlreadyApplied(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx, once := l.T.Context(), WithIdempotencyKey("once")
		_, err := l.table().Update(ctx, "key", func(text *string, _ *KeyState) error {
			*text = "not a number"
			return nil
		}, once)
		must(l.T, err)
		_, err = retyped[int](l.T, l.table()).Update(ctx, "key", incrementNumber, once)
		wantError(l.T, err, ErrAlreadyApplied)
	})
}

func TestGetStale_AsksThePrimaryIfAReplicaIsSilent(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		a, key := l.dial(), l.keyOn(1)
		must(l.T, a.numbers.Set(l.ctx, key, 1))
		for range 6 {
			_, err := a.numbers.GetStale(l.ctx, key, time.Hour)
			must(l.T, err)
		}
		l.cutClient(3)
		defer l.Net.Heal()
		for range 6 {
			if got, err := a.numbers.GetStale(l.timeout(400*time.Millisecond), key, time.Hour); got != 1 || err != nil {
				l.T.Errorf("GetStale = %d, %v; want 1", got, err)
			}
		}
	})
}

// A round that creates and deletes a key must still be logged. Otherwise a retry would repeat its calls.
func TestUpdate_LogsAKeyThatIsCreatedAndDeletedTogether(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		l.Net.SetDelay(time.Millisecond, 0)
		key := l.keyOn(2)
		var callers sync.WaitGroup
		var created uint64
		steps := []func(*int, *KeyState) error{
			func(*int, *KeyState) error { return ErrNotFound }, // The others queue up during this round.
			func(_ *int, state *KeyState) error { created = state.Seq; return nil },
			func(_ *int, state *KeyState) error { state.Delete(); return nil },
		}
		for _, step := range steps {
			callers.Go(func() { _, _ = a.numbers.Update(l.ctx, key, step) })
			synctest.Wait()
		}
		callers.Wait()
		if next, err := a.act(l.ctx, key, ""); err != nil || next <= created {
			l.T.Errorf("the next change has Seq %d, %v; want more than the creation's %d", next, err, created)
		}
	})
}

// The first call may have shared its revision with a later change, so a repetition cannot report it.
func TestReturnRevision_CannotBeAddedToARepetition(t *testing.T) {
	runAPIEverywhere(t, func(l *apiLab, a *apiTables) {
		once := WithIdempotencyKey("once")
		var revision uint64
		_, err := a.numbers.Update(l.ctx, "update", incrementNumber, once)
		must(l.T, err)
		_, err = a.numbers.Update(l.ctx, "update", incrementNumber, once, ReturnRevision(&revision))
		wantError(l.T, err, ErrKeyReused)
		_, err = a.add(l.ctx, "method", 1, once)
		must(l.T, err)
		_, err = a.add(l.ctx, "method", 1, once, ReturnRevision(&revision))
		wantError(l.T, err, ErrKeyReused)
	})
}
