package statemachine_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/replica/statemachine"
)

// listQuestion asks for the keys of a partition.
type listQuestion struct {
	// Takes is the duration of the function.
	Takes time.Duration
	// FailsAt is a key whose partition returns errOfQuery.
	FailsAt string
	// Padding is the length of another element of the answer, unless it is 0.
	Padding int
}

type listQuery = *statemachine.Query[listQuestion, []string]

const errNeedsAskAll = replica.Error("the query is only for AskAll")

// slowSplitter takes its time in a split, so that queries meet states which have the keys of two partitions.
type slowSplitter struct{ *counters }

func (m slowSplitter) Snapshot() func(string) error {
	save := m.counters.Snapshot()
	return func(dir string) error {
		time.Sleep(200 * time.Millisecond)
		return save(dir)
	}
}

func (m slowSplitter) Prune(keep func(string) bool) error {
	time.Sleep(200 * time.Millisecond)
	return m.counters.Prune(keep)
}

// listCluster is a cluster whose machine has keyCount keys, and the query "list".
type listCluster struct {
	*clustertest.Cluster[listQuery]
	t *testing.T
	// keys is sorted.
	keys []string
	// beforeStart, if set, gets the query of each node that is about to start.
	beforeStart func(listQuery)
}

func listKeys(_ context.Context, m slowSplitter, key string, question listQuestion) ([]string, error) {
	time.Sleep(question.Takes)
	switch {
	case key != "":
		return nil, errNeedsAskAll
	case m.Totals[question.FailsAt] != 0:
		return nil, errOfQuery
	}
	keys := slices.Collect(maps.Keys(m.Totals))
	if question.Padding > 0 {
		keys = append(keys, strings.Repeat("x", question.Padding))
	}
	return keys, nil
}

func newListCluster(t *testing.T, nodes int, adjust ...clustertest.Option) *listCluster {
	c := &listCluster{t: t}
	var proposer atomic.Pointer[statemachine.Proposer[add, int64]]
	c.Cluster = clustertest.NewCluster(t, nodes, func(node *clusterkit.ClusterKit) listQuery {
		set := statemachine.New(node, machineName, func(dir string) (slowSplitter, error) {
			opened, err := new(faults).open(node.GetMyNodeID(), dir)
			return slowSplitter{opened}, err
		})
		proposer.Store(&set.Proposer)
		query := statemachine.NewQuery(set, "list", listKeys)
		if c.beforeStart != nil {
			c.beforeStart(query)
		}
		return query
	}, adjust...)
	for i := range keyCount {
		must(proposer.Load().Propose(t.Context(), keyName(i), add{Amount: 1}))
		c.keys = append(c.keys, keyName(i))
	}
	slices.Sort(c.keys)
	return c
}

func (c *listCluster) dial(options ...client.Option) listQuery {
	proposer := must(statemachine.Dial[add, int64](c.Client(options...), machineName))
	return must(statemachine.DialQuery[listQuestion, []string](proposer, "list"))
}

// expectAll checks that AskAll finds each key once, and returns the answers.
func (c *listCluster) expectAll(query listQuery, question listQuestion) [][]string {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	answers, err := query.AskAll(ctx, question)
	if got := slices.Sorted(slices.Values(slices.Concat(answers...))); err != nil || !slices.Equal(got, c.keys) {
		c.t.Errorf("AskAll = %v, %v; want each of %d keys once", answers, err, len(c.keys))
	}
	return answers
}

// expectMissing checks that AskAll fails with the cause, and names exactly the given partitions.
func (c *listCluster) expectMissing(query listQuery, question listQuestion, cause error, missing ...int) {
	c.t.Helper()
	answers, err := query.AskAll(c.t.Context(), question)
	incomplete, ok := errors.AsType[*statemachine.IncompleteError](err)
	if answers != nil || !ok || !errors.Is(err, cause) || !slices.Equal(incomplete.Missing, missing) {
		c.t.Errorf("AskAll = %v, %v; want %q for the partitions %v", answers, err, cause, missing)
	}
}

// askThrough repeats expectAll with each query from before an event until after it.
func (c *listCluster) askThrough(event func(), queries ...listQuery) {
	var isOver atomic.Bool
	var callers sync.WaitGroup
	for _, query := range queries {
		callers.Go(func() {
			for isLast := false; !isLast && !c.t.Failed(); {
				isLast = isOver.Load()
				c.expectAll(query, listQuestion{Takes: 30 * time.Millisecond})
			}
		})
	}
	defer callers.Wait()
	defer isOver.Store(true)
	event()
}

func TestAskAll_CoversEachKeyOnceThroughChangesOfTheCluster(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newListCluster(t, 4, func(i int, o *clusterkit.Options) {
			o.Config.PartitionCount = 3
			o.ForwardOnly, o.NonVoter = i == 3, i == 3
		})
		outside := c.dial()
		for i := range 4 { // The callers and the primaries learn of a change at different times.
			c.Delay(i, time.Duration(1+3*i)*time.Millisecond)
		}
		c.askThrough(func() {
			must(0, c.Node(0).Admin().SplitPartitions(t.Context(), 6))
			must(0, c.Node(0).Admin().SplitPartitions(t.Context(), 12))
		}, outside, c.App(0), c.App(1), c.App(2), c.App(3))
		c.askThrough(func() { c.Kill(1) }, outside, c.App(0), c.App(3))
		c.askThrough(func() {
			c.Kill(c.Running()...)
			c.Restart(0, 1, 2, 3)
		}, outside)
	})
}

func TestAskAll_StartsAgainIfASplitFollowsSomeAnswers(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newListCluster(t, 1, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = 17 })
		var callers sync.WaitGroup
		for _, query := range []listQuery{c.App(0), c.dial()} {
			callers.Go(func() {
				if answers := c.expectAll(query, listQuestion{Takes: 2 * time.Second}); len(answers) != 34 {
					t.Errorf("got %d answers, want 34", len(answers))
				}
			})
		}
		time.Sleep(time.Second) // The first 16 functions are half done, and the last partition waits for its turn.
		must(0, c.Node(0).Admin().SplitPartitions(t.Context(), 34))
		callers.Wait()
	})
}

func TestAskAll_FromANodeThatHasMissedTwoSplits(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newListCluster(t, 2, func(i int, o *clusterkit.Options) {
			o.Config.PartitionCount = 2
			o.ForwardOnly, o.NonVoter = i == 1, i == 1
		})
		c.Partition(1)
		c.expectMissing(c.App(1), listQuestion{}, replica.ErrUnavailable, 0, 1)
		must(0, c.Node(0).Admin().SplitPartitions(t.Context(), 4))
		must(0, c.Node(0).Admin().SplitPartitions(t.Context(), 8))
		c.askThrough(c.Heal, c.App(1))
	})
}

func TestAskAll_WaitsOnAStartingNode(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newListCluster(t, 1)
		var caller sync.WaitGroup
		c.beforeStart = func(query listQuery) {
			if answers, err := query.AskAll(t.Context(), listQuestion{}); !errors.Is(err, replica.ErrUnavailable) {
				t.Errorf("before Start, AskAll = %v, %v; want ErrUnavailable", answers, err)
			}
			caller.Go(func() { c.expectAll(query, listQuestion{}) })
		}
		must(0, c.Start(1))
		caller.Wait()
	})
}

func TestAskAll_Asks16PartitionsAtATimeAndKeepsTheirOrder(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newListCluster(t, 1, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = 33 })
		started := time.Now()
		answers := c.expectAll(c.App(0), listQuestion{Takes: time.Second})
		if took := time.Since(started); took.Truncate(time.Second) != 3*time.Second {
			t.Fatalf("33 functions of 1 s took %v, want 3 s", took)
		}
		for _, key := range c.keys {
			if partition := must(c.Node(0).GetPartition(key)).Index; !slices.Contains(answers[partition], key) {
				t.Errorf("answer %d lacks %s", partition, key)
			}
		}
	})
}

func TestAskAll_NamesExactlyTheMissingPartitions(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newListCluster(t, 3, func(_ int, o *clusterkit.Options) {
			o.Config.PartitionCount = 60 // Each node has more than AskAll asks at a time.
			o.Config.ReplicationFactor = 1
		})
		failing := must(c.Node(0).GetPartition("key-1")).Index
		c.expectMissing(c.App(0), listQuestion{FailsAt: "key-1"}, errOfQuery, failing)

		victim := must(c.Node(0).GetPartition("")).Primary // A new client asks this node first.
		var offline []int
		for _, p := range c.Node(0).Snapshot().Partitions {
			if p.Primary == victim {
				offline = append(offline, p.Index)
			}
		}
		c.Kill(nodeNumber(victim))
		c.expectMissing(c.App(c.Running()[0]), listQuestion{}, replica.ErrUnavailable, offline...)
		c.expectMissing(c.dial(), listQuestion{}, replica.ErrUnavailable, offline...)
	})
}

func TestAskAll_NeedsAGrantForAllKeys(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		tenant, auditor := strings.Repeat("tenant", 6), strings.Repeat("auditor", 6)
		c := newListCluster(t, 1, func(_ int, o *clusterkit.Options) {
			o.Security.Authorize = clusterkit.BearerTokens(strings.Repeat("operator", 5))
			o.Security.Roles = []clusterkit.ClientRole{
				{Name: "tenant", Tokens: []string{tenant}, Grants: []clusterkit.Grant{{Table: "*", Prefix: "key-1"}}},
				{Name: "auditor", Tokens: []string{auditor}, Grants: []clusterkit.Grant{{Table: machineName}}},
			}
		})
		c.expectAll(c.dial(client.WithAuthToken(auditor), client.WithInsecureToken()), listQuestion{})

		limited := c.dial(client.WithAuthToken(tenant), client.WithInsecureToken())
		c.expectMissing(limited, listQuestion{}, replica.ErrDenied, 0, 1, 2, 3, 4, 5)
		for key, want := range map[string]error{"": replica.ErrDenied, "key-1": errNeedsAskAll} {
			if got, err := limited.Ask(t.Context(), key, listQuestion{}); !errors.Is(err, want) {
				t.Errorf("Ask(%q) = %v, %v; want %v", key, got, err, want)
			}
		}
	})
}

func TestAskAll_InAHandlerAppliesTheRoleOfItsClient(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := newListCluster(t, 1, func(_ int, o *clusterkit.Options) { o.Config.PartitionCount = 20 })
		contextOf := func(prefix string) context.Context {
			policy := access.NewPolicy([]access.Role{{
				Name: "test", Grants: []access.Grant{{Table: machineName, Prefix: prefix}},
				Limits: access.Limits{Bytes: 16 << 20},
			}}, access.Limits{}, access.Limits{})
			return access.NewContext(t.Context(), must(policy.Client(access.Identity{Role: "test"})))
		}
		if _, err := c.App(0).AskAll(contextOf("key-1"), listQuestion{}); !errors.Is(err, replica.ErrDenied) {
			t.Errorf("a client with a prefix got %v, want ErrDenied", err)
		}
		ctx := contextOf("")
		if _, err := c.App(0).AskAll(ctx, listQuestion{Padding: 1e6}); !errors.Is(err, replica.ErrTooManyBytes) {
			t.Errorf("answers above the client's limit returned %v, want ErrTooManyBytes", err)
		}
		if _, err := c.App(0).AskAll(ctx, listQuestion{Padding: 1e5}); err != nil {
			t.Errorf("answers within the limit returned %v", err)
		}
	})
}

func TestIncompleteError_NamesTheFirstPartitions(t *testing.T) {
	t.Parallel()
	for want, missing := range map[string][]int{
		"no answer from 2 of 64 partitions (partition-3, partition-19): the query's own error": {3, 19},
		"partition-0, and 4 more): the query's own error":                                      make([]int, 20),
	} {
		err := &statemachine.IncompleteError{Missing: missing, PartitionCount: 64, Err: errOfQuery}
		if !strings.HasSuffix(err.Error(), want) {
			t.Errorf("got %q, want the ending %q", err, want)
		}
	}
}
