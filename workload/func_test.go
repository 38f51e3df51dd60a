package workload_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/baggage"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/workload"
)

// outcomeOf names the one outcome that err matches.
func outcomeOf(err error) string {
	var names []string
	for name, target := range map[string]error{
		"unavailable": clusterkit.ErrUnavailable, "unknown": clusterkit.ErrUnknown,
		"invalid": clusterkit.ErrInvalid, "rejected": errRejected,
	} {
		if errors.Is(err, target) {
			names = append(names, name)
		}
	}
	switch {
	case err == nil:
		return "done"
	case len(names) == 0:
		return "failed"
	}
	return strings.Join(names, " and ")
}

func TestFunc_EachItemHasItsOwnOutcomeOnEveryNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 3)
		for owner := range 3 {
			key := c.keyOf(owner)
			results := c.App(0).add.CallMany(t.Context(), []sample{
				{Key: key, Value: 1}, {Key: key, Fault: "error"}, {Key: key, Value: 2}, {Key: key, Fault: "panic"},
				{Key: key, Fault: "unavailable"}, {Key: ""}, {Key: strings.Repeat("k", 4097)},
				{Key: key, Fault: strings.Repeat("x", 1<<20)}, {Key: key, Value: 4},
			})
			var got []string
			for _, r := range results {
				got = append(got, fmt.Sprint(outcomeOf(r.Err), " ", r.Value))
			}
			want := []string{
				"done 1", "rejected 0", "done 3", "failed 0", "failed 0",
				"invalid 0", "invalid 0", "invalid 0", "done 7",
			}
			if !slices.Equal(got, want) {
				t.Errorf("owner %d: got %q, want %q", owner, got, want)
			}
			if text, want := results[1].Err.Error(), "add "+key+": "+errRejected.Error(); text != want {
				t.Errorf("the error is %q, want %q", text, want)
			}
		}
		if results := c.App(0).add.CallMany(t.Context(), nil); len(results) != 0 {
			t.Errorf("an empty batch has the results %v", results)
		}
	})
}

func TestFunc_ABatchIsOneMessageForEachNodeInOneTrace(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		spans := tracetest.NewSpanRecorder()
		provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
		type privateKey struct{}
		c := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *workload.Func[string, string] {
			return workload.NewFunc(node, "tenant", func(key string) string { return key },
				func(ctx context.Context, _ clusterkit.FencingToken, _ string) (string, error) {
					_, hasDeadline := ctx.Deadline()
					return fmt.Sprint(baggage.FromContext(ctx), hasDeadline, ctx.Value(privateKey{})), nil
				})
		}, func(_ int, o *clusterkit.Options) { o.TracerProvider = provider })
		keys := make([]string, 1000)
		for i := range keys {
			keys[i] = fmt.Sprint("key-", i)
		}
		members, err := baggage.Parse("tenant=acme")
		must(t, err)
		ctx := context.WithValue(baggage.ContextWithBaggage(t.Context(), members), privateKey{}, 1)
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		for _, r := range c.App(0).CallMany(ctx, keys) {
			if want := "tenant=acme true <nil>"; r.Value != want || r.Err != nil {
				t.Fatalf("the function has returned %q, %v, want %q", r.Value, r.Err, want)
			}
		}
		ended := spans.Ended()
		if len(ended) != 4 || ended[3].SpanKind() != trace.SpanKindClient {
			t.Fatalf("the call has %d spans, want one for each node, and then its own", len(ended))
		}
		for _, span := range ended[:3] {
			if span.Parent().SpanID() != ended[3].SpanContext().SpanID() {
				t.Errorf("the span %v is no child of the call", span.Attributes())
			}
		}
	})
}

func TestFunc_ReturnsAtItsDeadline(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		owner   int
		takes   time.Duration
		prepare func(c *meters)
		want    string
	}{
		"slow local function":  {owner: 0, takes: time.Second, want: "unknown"},
		"slow remote function": {owner: 1, takes: time.Second, want: "unknown"},
		"lost host":            {owner: 1, prepare: func(c *meters) { c.Partition(1) }, want: "unknown"},
		"no quorum": {owner: 1, want: "unavailable", prepare: func(c *meters) {
			c.Partition(0)
			time.Sleep(time.Second)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := newMeters(t, 3)
				c.push(0, oneEach())
				key := c.keyOf(test.owner)
				if test.prepare != nil {
					test.prepare(c)
				}
				const timeout = 20 * time.Millisecond
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				began := time.Now()
				_, err := c.App(0).add.Call(ctx, sample{Key: key, Takes: test.takes})
				took := time.Since(began)
				if took != timeout || outcomeOf(err) != test.want || !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("the call has returned %v after %v, want %s after %v", err, took, test.want, timeout)
				}
				time.Sleep(test.takes)
			})
		})
	}
}

func TestFunc_ASlowOwnerDelaysOnlyItsOwnItems(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 4)
		samples := []sample{
			{Key: c.keyOf(1), Takes: time.Minute}, {Key: c.keyOf(0)}, {Key: c.keyOf(2)}, {Key: c.keyOf(3)},
		}
		c.Kill(3) // Its item waits for the failover, but not for the slow owner.
		time.Sleep(time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		var got []string
		for _, r := range c.App(0).add.CallMany(ctx, samples) {
			got = append(got, outcomeOf(r.Err))
		}
		if want := []string{"unknown", "done", "done", "done"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
		time.Sleep(time.Minute)
	})
}

func TestFunc_AnItemRunsAtMostOnceInACrash(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 3)
		key, apps := c.keyOf(1), []*meter{c.App(0), c.App(1), c.App(2)}
		var crash sync.WaitGroup
		defer crash.Wait()
		crash.Go(func() {
			time.Sleep(100 * time.Millisecond)
			c.Kill(1)
		})
		_, err := c.App(0).add.Call(t.Context(), sample{Key: key, Value: 1, Takes: 200 * time.Millisecond})
		if outcomeOf(err) != "unknown" {
			t.Errorf("the interrupted call has returned %v, want ErrUnknown", err)
		}
		if sum, err := c.App(0).add.Call(t.Context(), sample{Key: key, Value: 10}); sum != 10 || err != nil {
			t.Errorf("the next call has returned %d, %v, want 10", sum, err)
		}
		if runs := apps[0].runs.Load() + apps[1].runs.Load() + apps[2].runs.Load(); runs != 2 {
			t.Errorf("two items have run %d times", runs)
		}
		time.Sleep(time.Second)
	})
}

func TestFunc_AnOwnerThatHasLostItsLeaseConfirmsNothing(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 3)
		key := c.keyOf(1)
		c.Partition(1)
		_, err := c.App(1).add.Call(t.Context(), sample{Key: key, Value: 1, Takes: 2 * time.Second})
		if outcomeOf(err) != "unknown" {
			t.Errorf("the call has returned %v, want ErrUnknown", err)
		}
		began := time.Now()
		_, err = c.App(1).add.Call(t.Context(), sample{Key: key})
		if took := time.Since(began).Round(time.Second); outcomeOf(err) != "unavailable" || took != 5*time.Second {
			t.Errorf("the next call has returned %v after %v, want ErrUnavailable after 5s", err, took)
		}
	})
}

// The items need several messages, the results several frames, and the partition moves between the messages.
func TestFunc_ALargeBatchKeepsItsOrderThroughAMove(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		type part struct {
			Number  int64
			Padding []byte
		}
		var last atomic.Int64
		c := clustertest.NewCluster(t, 3, func(node *clusterkit.ClusterKit) *workload.Func[part, []byte] {
			return workload.NewFunc(node, "echo", func(part) string { return "key" },
				func(_ context.Context, _ clusterkit.FencingToken, p part) ([]byte, error) {
					time.Sleep(20 * time.Millisecond)
					if previous := last.Swap(p.Number); previous != p.Number-1 {
						t.Errorf("part %d has followed part %d", p.Number, previous)
					}
					return slices.Repeat(p.Padding, 3), nil
				})
		}, forwardsOnly(2), withConfig(func(c *clusterkit.Config) { c.PartitionCount = 1 }))
		parts := make([]part, 30)
		for i := range parts {
			parts[i] = part{Number: int64(i + 1), Padding: slices.Repeat([]byte{byte(i)}, 700<<10)}
		}
		var stop sync.WaitGroup
		defer stop.Wait()
		stop.Go(func() {
			time.Sleep(50 * time.Millisecond)
			if err := c.Stop(0); err != nil {
				t.Error(err)
			}
		})
		for i, r := range c.App(2).CallMany(t.Context(), parts) {
			if r.Err != nil || !slices.Equal(r.Value, slices.Repeat(parts[i].Padding, 3)) {
				t.Errorf("part %d has returned %d bytes and %v", i+1, len(r.Value), r.Err)
			}
		}
	})
}

func TestFunc_AnOwnerRefusesOnlyTheItemsThatSetAnUnknownField(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		type oldItem struct{ Key string }
		type newItem struct {
			Key    string
			DryRun bool
			Limit  *int
		}
		c := clustertest.NewCluster(t, 2, func(*clusterkit.ClusterKit) int { return 0 }, forwardsOnly(1))
		echo := func(_ context.Context, _ clusterkit.FencingToken, item oldItem) (oldItem, error) { return item, nil }
		keyOf := func(item oldItem) string { return item.Key }
		workload.NewFunc(c.Node(0), "echo", keyOf, echo)
		workload.NewFunc(c.Node(0), "text", keyOf, echo)

		newKeyOf := func(item newItem) string { return item.Key }
		newer := workload.NewFunc[newItem, newItem](c.Node(1), "echo", newKeyOf, nil)
		var got []string
		for _, r := range newer.CallMany(t.Context(), []newItem{
			{Key: "a"}, {Key: "b", DryRun: true}, {Key: "c", Limit: new(0)}, {Key: "d"},
		}) {
			got = append(got, outcomeOf(r.Err)+r.Value.Key)
		}
		if want := []string{"donea", "invalid", "invalid", "doned"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}

		text := workload.NewFunc[string, string](c.Node(1), "text", func(key string) string { return key }, nil)
		if _, err := text.Call(t.Context(), "a"); outcomeOf(err) != "invalid" {
			t.Errorf("a call with another kind of type has returned %v, want ErrInvalid", err)
		}
		unknown := workload.NewFunc[string, string](c.Node(1), "unknown", func(key string) string { return key }, nil)
		if _, err := unknown.Call(t.Context(), "a"); outcomeOf(err) != "unavailable" {
			t.Errorf("a call that no owner declares has returned %v, want ErrUnavailable", err)
		}
	})
}

func TestFunc_TheCallsOfAStoppingNodeEndWithAnOutcome(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 3)
		app := c.App(1)
		var done atomic.Int64
		push := func() {
			samples := oneEach()
			samples[0].Takes = 40 * time.Millisecond
			for _, r := range app.add.CallMany(t.Context(), samples) {
				if r.Err == nil {
					done.Add(1)
				} else if outcomeOf(r.Err) != "unavailable" {
					t.Errorf("an item has returned %v", r.Err)
				}
			}
		}
		c.during(func() {
			time.Sleep(time.Second)
			must(t, c.Stop(1))
		}, push, push)
		var total int64
		for _, sum := range c.read(0, question{}) {
			total += sum
		}
		if total != done.Load() {
			t.Errorf("the sums add up to %d, want %d", total, done.Load())
		}
	})
}

func TestFunc_CountsAsLoadAndInTheMetrics(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 2)
		own, other := c.keyOf(0), c.keyOf(1)
		c.App(0).add.CallMany(t.Context(), []sample{
			{Key: own}, {Key: own}, {Key: own, Fault: "error"}, {Key: other}, {},
		})
		metrics := c.get(0, "/metrics")
		for _, line := range []string{
			`clusterkit_route_requests_total{outcome="local",route="add"} 2`,
			`clusterkit_route_requests_total{outcome="failed",route="add"} 1`,
			`clusterkit_route_requests_total{outcome="forwarded",route="add"} 1`,
			`clusterkit_route_requests_total{outcome="invalid",route="add"} 1`,
			`clusterkit_jobs_running{kind="job",name="clusterkit.state.sums"} 3`,
			`clusterkit_state_losses_total{state="sums"} 0`,
		} {
			if !strings.Contains(metrics, line+"\n") {
				t.Errorf("the metrics lack %s", line)
			}
		}
		rules, err := os.ReadFile("../deploy/monitoring/alerts.yml")
		must(t, err)
		for _, name := range regexp.MustCompile(`clusterkit_(route|state)_\w+`).FindAllString(string(rules), -1) {
			if !strings.Contains(metrics, name+"{") {
				t.Errorf("an alert uses %s, which does not exist", name)
			}
		}
		synctest.Wait() // A local call takes no virtual time, so the node's monitor takes no sample in between.
		meter := attach.Of(c.Node(0)).Meter()
		meter.Take()
		c.push(0, slices.Repeat([]sample{{Key: own}}, 1000))
		load := meter.Take()
		costs := slices.Collect(maps.Values(load.Costs))
		if !slices.Equal(costs, []float64{1000}) || len(load.Keys) != 1 {
			t.Errorf("the load is %+v, want 1000 calls of one key", load)
		}
	})
}

func TestQuery_APartialAnswerNamesTheMissingPartitions(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 3)
		c.read(0, question{})
		var want []int
		for _, p := range c.Node(0).Snapshot().Partitions {
			if p.Primary == c.Node(1).GetMyNodeID() {
				want = append(want, p.Index)
			}
		}
		c.Partition(1)
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		answers, err := c.App(0).list.AskAll(ctx, question{})
		partial, ok := errors.AsType[*workload.PartialError](err)
		if !ok || !slices.Equal(slices.Sorted(maps.Keys(partial.Missing)), want) || len(answers) != 6-len(want) {
			t.Fatalf("got %d answers and %v, want all but the partitions %v", len(answers), err, want)
		}
		if !strings.Contains(err.Error(), fmt.Sprint("partition-", want[0])) || outcomeOf(err) != "unknown" {
			t.Errorf("the error is %q, want ErrUnknown with the partitions", err)
		}
	})
}

func TestQuery_OutlastsASplitAndCoversEachKeyOnce(t *testing.T) {
	t.Parallel()
	for takes, want := range map[time.Duration]int{200 * time.Millisecond: 6, 3 * time.Second: 12} {
		t.Run(takes.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := newMeters(t, 3)
				c.push(0, oneEach())
				var asking sync.WaitGroup
				defer asking.Wait()
				asking.Go(func() {
					answers, err := c.App(0).list.AskAll(t.Context(), question{Takes: takes})
					keys := 0
					for _, answer := range answers {
						keys += len(answer)
					}
					if err != nil || len(answers) != want || keys != keyCount {
						t.Errorf("got %d answers with %d keys and %v, want %d with %d",
							len(answers), keys, err, want, keyCount)
					}
				})
				time.Sleep(10 * time.Millisecond)
				must(t, c.Node(0).Admin().SplitPartitions(t.Context(), 12))
			})
		})
	}
}

func TestDeclarations_PanicWithTheReason(t *testing.T) {
	t.Parallel()
	keyOf := func(key string) string { return key }
	echo := func(_ context.Context, _ clusterkit.FencingToken, key string) (string, error) { return key, nil }
	type hidden struct{ Key, secret string }
	for want, declare := range map[string]func(node *clusterkit.ClusterKit){
		"nil key function": func(node *clusterkit.ClusterKit) { workload.NewFunc(node, "f", nil, echo) },
		"is nil":           func(node *clusterkit.ClusterKit) { workload.NewQuery[string, string](node, "q", nil) },
		"already declared": func(node *clusterkit.ClusterKit) {
			workload.NewFunc(node, "f", keyOf, echo)
			workload.NewQuery(node, "f", echo)
		},
		"is unexported": func(node *clusterkit.ClusterKit) {
			workload.NewFunc[hidden, int](node, "f", func(h hidden) string { return h.secret }, nil)
		},
		"use a pointer": func(node *clusterkit.ClusterKit) {
			workload.NewState(node, "s", workload.StateOptions[int]{})
		},
		"set New, Save": func(node *clusterkit.ClusterKit) {
			workload.NewState(node, "s", workload.StateOptions[*int]{})
		},
		"use 1 to 45": func(node *clusterkit.ClusterKit) {
			workload.NewState(node, strings.Repeat("s", 46), workload.StateOptions[*int]{})
		},
		"name is taken": func(node *clusterkit.ClusterKit) {
			newMeter(node, nil)
			newMeter(node, nil)
		},
	} {
		options := clusterkit.Options{NodeID: "a", HTTPAddr: "127.0.0.1:8080", DataDir: t.TempDir()}
		node, err := clusterkit.NewClusterKit(options)
		must(t, err)
		func() {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("the panic is %q, want one with %q", got, want)
				}
			}()
			declare(node)
		}()
		must(t, node.Stop())
	}
}

func TestFunc_ACallWaitsForTheStartOfItsNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		clustertest.NewCluster(t, 1, func(node *clusterkit.ClusterKit) *meter {
			m := newMeter(node, nil)
			began := time.Now()
			_, err := m.add.Call(t.Context(), sample{Key: "a"})
			if took := time.Since(began).Round(time.Second); outcomeOf(err) != "unavailable" || took != 5*time.Second {
				t.Errorf("a call before Start has returned %v after %v, want ErrUnavailable after 5s", err, took)
			}
			return m
		})
	})
}

func TestFunc_AMoveWaitsForOneItemAndNotForTheBatch(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newMeters(t, 3)
		samples := slices.Repeat([]sample{{Key: c.keyOf(1), Value: 1, Takes: 20 * time.Millisecond}}, 500)
		var stop sync.WaitGroup
		defer stop.Wait()
		stop.Go(func() {
			time.Sleep(time.Second)
			began := time.Now()
			if err := c.Stop(1); err != nil || time.Since(began) > time.Second {
				t.Errorf("Stop has returned %v after %v", err, time.Since(began))
			}
		})
		for i, r := range c.App(0).add.CallMany(t.Context(), samples) {
			if r.Err != nil || r.Value != int64(i+1) {
				t.Fatalf("item %d has returned %d, %v", i, r.Value, r.Err)
			}
		}
	})
}
