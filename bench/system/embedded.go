package system

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
	"github.com/skshohagmiah/clusterkit/replica"
)

// This file holds the measurements that run inside the nodes of a table system. The harness starts them on the KV port.

// RunInNode runs a plan inside a node of a table system. The plan needs a Duration. Only the nodes of TableEmbedded
// have counters.
func RunInNode(ctx context.Context, n *cluster.Node, plan workload.Plan) (summary workload.Summary, err error) {
	err = n.Do(ctx, http.MethodPost, cluster.KV, "/load", plan, &summary)
	return summary, err
}

// LookupCosts holds the mean durations of local calls, in nanoseconds.
type LookupCosts struct {
	// Lookup is GetPartition followed by IsPrimary, for a key that the node owns.
	Lookup float64
	// CachedGet reads 100 bytes from a table, on the primary of the key.
	CachedGet float64
}

// TimeLookups measures the costs inside a node of a table system, on one goroutine.
func TimeLookups(ctx context.Context, n *cluster.Node) (costs LookupCosts, err error) {
	err = n.Do(ctx, http.MethodPost, cluster.KV, "/lookups", struct{}{}, &costs)
	return costs, err
}

// nodeClient is the client inside a node. Its counters are nil unless declareCounters has run.
type nodeClient struct {
	tableClient
	counters       *replica.Table[int64]
	add, addSlowly func(ctx context.Context, key string, amount int64, options ...replica.WriteOption) (int64, error)
}

func (c *nodeClient) declareCounters() {
	add := func(count *int64, _ *replica.KeyState, amount int64) (int64, error) {
		*count += amount
		return *count, nil
	}
	addSlowly := func(count *int64, state *replica.KeyState, amount int64) (int64, error) {
		time.Sleep(time.Millisecond)
		return add(count, state, amount)
	}
	c.counters = replica.New[int64](c.node, "counters", replica.Options{})
	c.add = replica.Method(c.counters, "add", add)
	c.addSlowly = replica.Method(c.counters, "add slowly", addSlowly)
}

// Increment implements cluster.Counter.
func (c *nodeClient) Increment(ctx context.Context, key, by string) (err error) {
	switch {
	case c.counters == nil:
		err = errors.New("the node has no counters: use the system table-embedded")
	case by == cluster.ByMethod:
		_, err = c.add(ctx, key, 1)
	case by == cluster.BySlowMethod:
		_, err = c.addSlowly(ctx, key, 1)
	default:
		_, err = c.counters.Update(ctx, key, func(count *int64, _ *replica.KeyState) error {
			*count++
			return nil
		})
	}
	return err
}

func (c *nodeClient) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("POST /load", serveJSON(c.runLoad))
	mux.Handle("POST /lookups", serveJSON(c.timeLookups))
	return mux
}

func serveJSON[Request, Response any](call func(context.Context, Request) (Response, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var request Request
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		response, err := call(r.Context(), request)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(response) // The client reports a broken connection.
	}
}

func (c *nodeClient) runLoad(ctx context.Context, plan workload.Plan) (workload.Summary, error) {
	kinds := workload.Kinds()
	i := slices.IndexFunc(kinds, func(k workload.Kind) bool { return k.Name == plan.Kind })
	if i < 0 {
		return workload.Summary{}, errors.New("the workload cannot run inside a node: choose another system")
	}
	config, operation, err := kinds[i].Prepare(plan, c)
	if err != nil {
		return workload.Summary{}, err
	}
	return workload.Run(ctx, config, operation).Summary(), nil
}

func (c *nodeClient) timeLookups(ctx context.Context, _ struct{}) (costs LookupCosts, err error) {
	lookUp := func(key string) error {
		p, err := c.node.GetPartition(key)
		if err == nil && !c.node.IsPrimary(p) {
			return clusterkit.ErrNotPrimary
		}
		return err
	}
	key := ""
	for i := range 1000 {
		if key = "lookup-key-" + strconv.Itoa(10_000+i); lookUp(key) == nil { // 16 bytes
			break
		}
	}
	if err := errors.Join(lookUp(key), c.Set(ctx, key, workload.Value(0, 100))); err != nil {
		return costs, err
	}
	if costs.Lookup, err = timeCalls(func() error { return lookUp(key) }); err != nil {
		return costs, err
	}
	costs.CachedGet, err = timeCalls(func() error {
		_, err := c.table.Get(ctx, key)
		return err
	})
	return costs, err
}

// timeCalls returns the mean duration of a call in nanoseconds.
func timeCalls(call func() error) (float64, error) {
	const calls = 500_000
	start := time.Now()
	for range calls {
		if err := call(); err != nil {
			return 0, err
		}
	}
	return float64(time.Since(start)) / calls, nil
}
