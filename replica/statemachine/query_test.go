package statemachine_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// totalQuestion asks for the total of a key, once that has reached AtLeast.
type totalQuestion struct {
	AtLeast int64
	// Takes is the duration of the function, which ignores its context.
	Takes time.Duration
}

type totalQuery = *statemachine.Query[totalQuestion, int64]

const errOfQuery = replica.Error("the query's own error")

// queryCluster is a cluster whose machine has the queries "total" and "misbehave".
type queryCluster struct {
	*cluster
	// queries has the totalQuery of each node, by ID.
	queries sync.Map
	// runs counts the calls of the function of "total".
	runs atomic.Int64
	// build applies to the nodes that start from now on.
	build statemachine.Option
}

type queriedCounters struct{ *counters }

func (c queriedCounters) totalOf(key string) int64 { return c.Totals[key] }

func (c queriedCounters) Migrate(int) error {
	time.Sleep(20 * time.Second) // That is longer than the default timeout of a call.
	for key := range c.Totals {
		c.Totals[key] *= 100
	}
	return nil
}

type durableQueriedCounters struct{ queriedCounters }

func (c durableQueriedCounters) Sync() error { return c.write(c.dir) }

type queriedMachine interface {
	statemachine.Machine[add, int64]
	totalOf(key string) int64
}

func declareQueries[M queriedMachine](c *queryCluster, node *clusterkit.ClusterKit, wrap func(queriedCounters) M) app {
	set := statemachine.New(node, machineName, func(dir string) (M, error) {
		opened, err := c.open(node.GetMyNodeID(), dir)
		return wrap(queriedCounters{opened}), err
	}, c.build)
	total := func(_ context.Context, m M, key string, question totalQuestion) (int64, error) {
		c.runs.Add(1)
		time.Sleep(question.Takes)
		if m.totalOf(key) < question.AtLeast {
			return 0, statemachine.ErrNoAnswer
		}
		return m.totalOf(key), nil
	}
	c.queries.Store(node.GetMyNodeID(), statemachine.NewQuery(set, "total", total))
	statemachine.NewQuery(set, "misbehave", func(_ context.Context, _ M, _, how string) (string, error) {
		switch how {
		case "panic":
			panic("a bug")
		case "exit":
			runtime.Goexit()
		case "fail":
			return "", fmt.Errorf("wrapped: %w", errOfQuery)
		}
		return how + how, nil
	})
	return app{Proposer: &set.Proposer}
}

func newQueryCluster(t *testing.T, k kind, nodes int, adjust func(int, *clusterkit.Options)) *queryCluster {
	c := &queryCluster{cluster: &cluster{t: t, faults: &faults{}, totals: make(map[string]int64)}}
	c.Cluster = clustertest.NewCluster(t, nodes, func(node *clusterkit.ClusterKit) app {
		if k == inMemory {
			return declareQueries(c, node, func(m queriedCounters) queriedCounters { return m })
		}
		return declareQueries(c, node, func(m queriedCounters) durableQueriedCounters {
			return durableQueriedCounters{m}
		})
	}, func(i int, o *clusterkit.Options) {
		o.Config.PartitionCount = 4
		if adjust != nil {
			adjust(i, o)
		}
	})
	return c
}

func (c *queryCluster) on(node int) totalQuery {
	query, _ := c.queries.Load(nodeID(node))
	return query.(totalQuery)
}

func (c *queryCluster) dial(options ...client.Option) totalQuery {
	proposer := must(statemachine.Dial[add, int64](c.Client(options...), machineName))
	return must(statemachine.DialQuery[totalQuestion, int64](proposer, "total"))
}

// awaitWaiters returns when the given number of calls that start makes are waiting. Each runs the function twice.
func (c *queryCluster) awaitWaiters(count int, start func()) {
	c.t.Helper()
	want := c.runs.Load() + 2*int64(count)
	start()
	c.await("the calls wait", func() bool { return c.runs.Load() >= want })
}

// waitThrough checks that calls which wait during an event see the command that follows it.
func (c *queryCluster) waitThrough(name string, event func(), queries ...totalQuery) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	defer cancel()
	var waiters sync.WaitGroup
	for _, query := range queries {
		c.awaitWaiters(keyCount, func() {
			for i := range keyCount {
				want := c.totals[keyName(i)] + int64(i+1)
				waiters.Go(func() {
					if got, err := query.Wait(ctx, keyName(i), totalQuestion{AtLeast: want}); got != want {
						c.t.Errorf("after %s, Wait(%s) = %d, %v; want %d", name, keyName(i), got, err, want)
					}
				})
			}
		})
	}
	event()
	c.addToAll(1)
	waiters.Wait()
}

func TestQuery_WaitsThroughChangesOfTheCluster(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newQueryCluster(t, k, 4, func(i int, o *clusterkit.Options) { o.ForwardOnly = i == 3 })
		outside, admin := c.dial(), c.Node(0).Admin()
		all := []totalQuery{outside, c.on(0), c.on(3)}
		c.waitThrough("a split", func() { must(0, admin.SplitPartitions(t.Context(), 8)) }, all...)
		c.waitThrough("a join", func() {
			must(0, c.Start(4))
			c.WaitHealthy()
		}, append(all, c.on(1), c.on(2))...)
		c.waitThrough("a restart", func() {
			c.Restart(1)
			c.WaitHealthy()
		}, all...)
		c.waitThrough("a crash", func() { c.Kill(2) }, all...)
		c.waitThrough("a power failure", func() {
			c.Kill(c.Running()...)
			c.Restart(0, 1, 2, 3, 4)
		}, outside)
	})
}

func TestQuery_GetsAnAnswerFromAMigration(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newQueryCluster(t, k, 1, nil)
		c.add(0, "alice", 1)
		c.build = statemachine.WithVersion(2)
		c.Restart(0)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		var waiter sync.WaitGroup
		c.awaitWaiters(1, func() {
			waiter.Go(func() {
				if got, err := c.on(0).Wait(ctx, "alice", totalQuestion{AtLeast: 2}); got != 100 {
					t.Errorf("got %d, %v; want 100", got, err)
				}
			})
		})
		must(0, replica.AdminOf(c.Node(0)).AlterTable(ctx, machineName, replica.TableChange{Version: new(2)}))
		waiter.Wait()
		for i := range keyCount { // No Migrate may outlast the test.
			must(c.on(0).Ask(ctx, keyName(i), totalQuestion{}))
		}
	})
}

func TestQuery_NeverAnswersFromAPrimaryThatIsCutOff(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newQueryCluster(t, inMemory, 3, nil)
		c.add(0, "alice", 1)
		old := c.ownerOf("alice")
		c.Partition(old)
		c.add((old+1)%3, "alice", 1)
		if got, err := c.on(old).Ask(t.Context(), "alice", totalQuestion{}); !errors.Is(err, replica.ErrUnavailable) {
			t.Errorf("the former primary returned %d, %v; want ErrUnavailable", got, err)
		}
		c.Heal()
		if got, err := c.on(old).Ask(t.Context(), "alice", totalQuestion{}); got != 2 {
			t.Errorf("got %d, %v; want 2", got, err)
		}
	})
}

func TestQuery_WaitersDelayNoCallAndEndWithTheirContext(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const count, takes = 500, time.Millisecond
		c := newQueryCluster(t, inMemory, 1, nil)
		query := c.dial()
		ctx, cancel := context.WithCancel(t.Context())
		var waiters sync.WaitGroup
		c.awaitWaiters(count, func() {
			for range count {
				waiters.Go(func() {
					_, err := query.Wait(ctx, "alice", totalQuestion{AtLeast: 100, Takes: takes})
					if !errors.Is(err, statemachine.ErrNoAnswer) || !errors.Is(err, context.Canceled) {
						t.Errorf("got %v, want ErrNoAnswer and Canceled", err)
					}
				})
			}
		})
		time.Sleep(time.Minute) // That is longer than the default timeout.
		if runs, status := c.runs.Load(), c.status(0, c.partitionOf("alice").Index); runs != 2*count ||
			status.LogBytes != 0 {
			t.Errorf("idle waiters caused %d runs and %d bytes of log, want %d and 0", runs, status.LogBytes, 2*count)
		}
		for range 5 {
			started := time.Now()
			c.add(0, "alice", 1)
			must(query.Ask(t.Context(), "alice", totalQuestion{}))
			if took := time.Since(started); took > 10*takes {
				t.Errorf("a command and a query took %v", took)
			}
		}
		cancel()
		waiters.Wait()
		for range 2 * 16 { // The client's slots are full, but the node has its own.
			waiters.Go(func() { must(query.Ask(t.Context(), "alice", totalQuestion{Takes: time.Second})) })
		}
		synctest.Wait()
		started := time.Now()
		must(c.on(0).Ask(t.Context(), "alice", totalQuestion{}))
		if took := time.Since(started); took > 10*takes {
			t.Errorf("the node's own query took %v", took)
		}
		waiters.Wait()
		runs := c.runs.Load()
		c.add(0, "alice", 1)
		synctest.Wait()
		if left := c.runs.Load() - runs; left != 0 {
			t.Errorf("%d queries ran after their callers had left", left)
		}
	})
}

func TestQuery_ThatWaitsInAHandlerDoesNotDelayAStop(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newQueryCluster(t, inMemory, 2, nil)
		for _, node := range []int{1, 0} {
			query := c.on(node)
			c.Node(node).Mount(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				_, err := query.Wait(r.Context(), "alice", totalQuestion{AtLeast: 1})
				if !errors.Is(err, statemachine.ErrNoAnswer) || !errors.Is(err, clusterkit.ErrStopped) {
					t.Errorf("got %v, want ErrNoAnswer and ErrStopped", err)
				}
			}))
			url := "http://" + c.Node(node).Snapshot().Node(nodeID(node)).IP + "/poll"
			request, web := must(http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)), c.Client().HTTP()
			var poll sync.WaitGroup
			c.awaitWaiters(1, func() { poll.Go(func() { _ = must(web.Do(request)).Body.Close() }) })
			started := time.Now()
			if err := c.Stop(node); err != nil || time.Since(started) > 2*time.Second {
				t.Errorf("Stop(%d) returned %v after %v", node, err, time.Since(started))
			}
			poll.Wait()
		}
	})
}

func errorOfQuery[A, Q any](t *testing.T, p *statemachine.Proposer[add, int64], name string, question Q) error {
	_, err := must(statemachine.DialQuery[Q, A](p, name)).Wait(t.Context(), "alice", question)
	return err
}

func TestQuery_ErrorsFailOnlyTheCall(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newQueryCluster(t, inMemory, 1, nil)
		p := must(statemachine.Dial[add, int64](c.Client(), machineName))
		misbehave := func(how string) error { return errorOfQuery[string](t, p, "misbehave", how) }
		for name, test := range map[string]struct{ got, want error }{
			"control":        {misbehave("no"), nil},
			"own error":      {misbehave("fail"), errOfQuery},
			"panic":          {misbehave("panic"), replica.ErrPanicked},
			"Goexit":         {misbehave("exit"), replica.ErrPanicked},
			"large answer":   {misbehave(strings.Repeat("x", 600<<10)), replica.ErrTooLarge},
			"large question": {misbehave(strings.Repeat("x", 2<<20)), replica.ErrTooLarge},
			"unknown query":  {errorOfQuery[int64](t, p, "newer", 1), replica.ErrUnknownMethod},
			"other codec":    {errorOfQuery[string](t, p, "total", totalQuestion{}), replica.ErrTypeMismatch},
			"other answer":   {errorOfQuery[bool](t, p, "total", totalQuestion{}), replica.ErrTypeMismatch},
			"unknown field":  {errorOfQuery[int64](t, p, "total", struct{ AtMost int }{1}), replica.ErrTypeMismatch},
		} {
			if !errors.Is(test.got, test.want) {
				t.Errorf("%s: got %v, want %v", name, test.got, test.want)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		started := time.Now()
		_, err := c.on(0).Ask(ctx, "alice", totalQuestion{Takes: 3 * time.Second})
		if took := time.Since(started); !errors.Is(err, context.DeadlineExceeded) || took != time.Second {
			t.Errorf("a slow query returned %v after %v, want the deadline of 1 s", err, took)
		}
		if problems := machineProblems(c.Node(0).Health()); len(problems) > 0 {
			t.Errorf("got the problems %v, want none", problems)
		}
		c.add(0, "alice", 1)
	})
}

func TestQuery_AppliesTheRoleOfItsClient(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		token := strings.Repeat("reader", 6)
		c := newQueryCluster(t, inMemory, 1, func(_ int, o *clusterkit.Options) {
			o.Security.Authorize = clusterkit.BearerTokens(strings.Repeat("operator", 5))
			o.Security.Roles = []clusterkit.ClientRole{{
				Name: "reader", Tokens: []string{token}, Limits: clusterkit.ClientLimits{Watches: keyCount},
				Grants: []clusterkit.Grant{{Table: machineName, Prefix: "key-"}},
			}}
		})
		query := c.dial(client.WithAuthToken(token), client.WithInsecureToken())
		if _, err := query.Ask(t.Context(), "alice", totalQuestion{}); !errors.Is(err, replica.ErrDenied) {
			t.Errorf("another key returned %v, want ErrDenied", err)
		}
		c.waitThrough("reaching the limit", func() {
			must(query.Ask(t.Context(), "key-0", totalQuestion{}))
			_, err := query.Wait(t.Context(), "key-0", totalQuestion{AtLeast: 1})
			if !errors.Is(err, replica.ErrTooManyWatches) {
				t.Errorf("one more waiter returned %v, want ErrTooManyWatches", err)
			}
		}, query)
	})
}

func TestNewQuery_WithAnInvalidDeclarationFailsStart(t *testing.T) {
	t.Parallel()
	valid := func(context.Context, *Ledger, string, int) (int, error) { return 0, nil }
	for name, read := range map[string]func(context.Context, *Ledger, string, int) (int, error){
		"": valid, "taken": valid, "nil": nil,
	} {
		options := clusterkit.Options{NodeID: "node-1", HTTPAddr: "127.0.0.1:0", DataDir: t.TempDir()}
		node := must(clusterkit.NewClusterKit(options))
		set := statemachine.New(node, "ledger", openLedger)
		statemachine.NewQuery(set, "taken", valid)
		_, callErr := statemachine.NewQuery(set, name, read).Wait(t.Context(), "alice", 0)
		if err := node.Start(); !errors.Is(err, replica.ErrInvalid) || !errors.Is(callErr, replica.ErrInvalid) {
			t.Errorf("%q: Start returned %v and Wait %v, want ErrInvalid", name, err, callErr)
		}
		_ = node.Stop() // It repeats the error of Start.
	}
}
