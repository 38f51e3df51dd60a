package workload_test

import (
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

var errRejected = errors.New("the sample is rejected")

// sample adds to the sum of its key.
type sample struct {
	Key   string
	Value int64
	// Takes is how long the function sleeps first. It ignores its context.
	Takes time.Duration
	// Fault makes the function fail: "error", "unavailable" or "panic".
	Fault string
}

type sums map[string]int64

// question makes the query sleep before it reads the state.
type question struct{ Takes time.Duration }

// meter is the program of a node. It sums samples by key.
type meter struct {
	node  *clusterkit.ClusterKit
	state *workload.State[sums]
	add   *workload.Func[sample, int64]
	list  *workload.Query[question, sums]
	// runs counts the calls of the function on this node, saves those of Save, and losses those of OnLoss.
	runs, saves, losses atomic.Int64
}

// newMeter declares the program. change may modify the options of its state.
func newMeter(node *clusterkit.ClusterKit, change func(*workload.StateOptions[sums])) *meter {
	m := &meter{node: node}
	options := workload.StateOptions[sums]{
		New: func() sums { return sums{} },
		Save: func(s sums, w io.Writer) error {
			m.saves.Add(1)
			return gob.NewEncoder(w).Encode(s)
		},
		Load: func(r io.Reader) (s sums, err error) {
			err = gob.NewDecoder(r).Decode(&s)
			return s, err
		},
		Split: func(s sums, moves func(string) bool) sums {
			moved := maps.Clone(s)
			maps.DeleteFunc(s, func(key string, _ int64) bool { return moves(key) })
			maps.DeleteFunc(moved, func(key string, _ int64) bool { return !moves(key) })
			return moved
		},
		OnLoss: func(int, sums) { m.losses.Add(1) },
	}
	if change != nil {
		change(&options)
	}
	m.state = workload.NewState(node, "sums", options)
	m.add = workload.NewFunc(node, "add", func(s sample) string { return s.Key }, m.addSample)
	m.list = workload.NewQuery(node, "list",
		func(ctx context.Context, _ clusterkit.FencingToken, q question) (listed sums, err error) {
			time.Sleep(q.Takes)
			err = m.state.View(ctx, func(s sums) error {
				listed = maps.Clone(s)
				return nil
			})
			return listed, err
		})
	return m
}

func (m *meter) addSample(ctx context.Context, _ clusterkit.FencingToken, s sample) (sum int64, err error) {
	m.runs.Add(1)
	time.Sleep(s.Takes)
	switch s.Fault {
	case "error":
		return 0, fmt.Errorf("add %s: %w", s.Key, errRejected)
	case "unavailable":
		return 0, fmt.Errorf("call another function: %w", errors.Join(clusterkit.ErrUnavailable, clusterkit.ErrInvalid))
	case "panic":
		panic("a bug")
	}
	err = m.state.Update(ctx, func(all sums) error {
		all[s.Key] += s.Value
		sum = all[s.Key]
		return nil
	})
	return sum, err
}

// meters is a cluster that runs a meter on every node.
type meters struct {
	*clustertest.Cluster[*meter]
	t *testing.T
	// change is passed to newMeter at each start.
	change func(*workload.StateOptions[sums])
}

func newMeters(t *testing.T, nodes int, options ...clustertest.Option) *meters {
	t.Helper()
	return newChangedMeters(t, nodes, nil, options...)
}

func newChangedMeters(
	t *testing.T, nodes int, change func(*workload.StateOptions[sums]), options ...clustertest.Option,
) *meters {
	t.Helper()
	c := &meters{t: t, change: change}
	setup := func(node *clusterkit.ClusterKit) *meter { return newMeter(node, c.change) }
	c.Cluster = clustertest.NewCluster(t, nodes, setup, options...)
	return c
}

// inBubble runs a parallel test in virtual time.
func inBubble(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	bubble.Test(t, test)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const keyCount = 60

// oneEach returns a sample of 1 for each key.
func oneEach() []sample {
	samples := make([]sample, keyCount)
	for i := range samples {
		samples[i] = sample{Key: fmt.Sprint("key-", i), Value: 1}
	}
	return samples
}

// push sends samples through a node, and fails the test unless all are done.
func (c *meters) push(node int, samples []sample) {
	c.t.Helper()
	for i, result := range c.App(node).add.CallMany(c.t.Context(), samples) {
		if result.Err != nil {
			c.t.Errorf("add %s: %v", samples[i].Key, result.Err)
			return
		}
	}
}

// read returns all sums, and fails the test unless each key is in exactly one answer.
func (c *meters) read(node int, q question) sums {
	c.t.Helper()
	answers, err := c.App(node).list.AskAll(c.t.Context(), q)
	if err != nil {
		c.t.Errorf("ask all partitions: %v", err)
	}
	all := sums{}
	for _, answer := range answers {
		for key, sum := range answer {
			if _, isRepeated := all[key]; isRepeated {
				c.t.Errorf("two answers have %s", key)
			}
			all[key] = sum
		}
	}
	return all
}

// expect fails the test unless each key of oneEach has a sum between low and high.
func (c *meters) expect(node int, low, high int64) {
	c.t.Helper()
	all := c.read(node, question{})
	for _, s := range oneEach() {
		if sum := all[s.Key]; sum < low || sum > high {
			c.t.Errorf("%s has the sum %d, want %d to %d", s.Key, sum, low, high)
			return
		}
	}
}

// during repeats each step on a goroutine of its own while event runs.
func (c *meters) during(event func(), steps ...func()) {
	var isOver atomic.Bool
	var running sync.WaitGroup
	defer running.Wait()
	defer isOver.Store(true)
	for _, step := range steps {
		running.Go(func() {
			for !isOver.Load() && !c.t.Failed() {
				step()
				time.Sleep(7 * time.Millisecond)
			}
		})
	}
	event()
}

// ownerOf returns the index of the node that owns a key.
func (c *meters) ownerOf(key string) int {
	c.t.Helper()
	p, err := c.Node(c.Running()[0]).GetPartition(key)
	must(c.t, err)
	for _, i := range c.Running() {
		if c.Node(i).GetMyNodeID() == p.Primary {
			return i
		}
	}
	c.t.Fatalf("%s has no running owner", key)
	return 0
}

// keyOf returns a key of oneEach that a node owns.
func (c *meters) keyOf(node int) string {
	c.t.Helper()
	for _, s := range oneEach() {
		if c.ownerOf(s.Key) == node {
			return s.Key
		}
	}
	c.t.Fatalf("node %d owns no key", node)
	return ""
}

// get returns the response of a node's HTTP API.
func (c *meters) get(node int, path string) string {
	c.t.Helper()
	self := c.Node(node).Snapshot().Node(c.Node(node).GetMyNodeID())
	request, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, "http://"+self.IP+path, nil)
	must(c.t, err)
	response, err := c.HTTPClient().Do(request)
	must(c.t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	must(c.t, err)
	return string(body)
}

// losses returns the calls of OnLoss on the running nodes.
func (c *meters) losses() (count int64) {
	for _, i := range c.Running() {
		count += c.App(i).losses.Load()
	}
	return count
}

// forwardsOnly returns an option that makes one node a caller without partitions.
func forwardsOnly(node int) clustertest.Option {
	return func(i int, o *clusterkit.Options) { o.ForwardOnly = i == node }
}

func withConfig(change func(*clusterkit.Config)) clustertest.Option {
	return func(_ int, o *clusterkit.Options) { change(o.Config) }
}
