package system

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/workload"
	"github.com/skshohagmiah/clusterkit/replica"
)

// TableCounter is Table with a second table of counters. Its nodes run a CounterLoad on request.
var TableCounter = embedded(cluster.System{
	Name: "table-counter", Durability: "3 disks", Linearizable: true, Serve: serveCounters,
}, dialTable)

// The values of CounterLoad.Operation.
const (
	ByUpdate = "Update"
	ByMethod = "Method"
	// BySlowMethod takes a millisecond on the primary, so that few callers can overload it.
	BySlowMethod = "slow Method"
)

// CounterLoad is a load of increments inside a node. It chooses keys with workload.Zipf.
// The other fields are those of workload.Config.
type CounterLoad struct {
	Operation                 string
	Keys, Workers             int
	Rate                      float64
	Warmup, Duration, Timeout time.Duration
}

// RunOn runs the load on a node of TableCounter, and returns its successful increments per second.
func (l CounterLoad) RunOn(ctx context.Context, n *cluster.Node) (float64, error) {
	var perSecond float64
	err := n.Do(ctx, http.MethodPost, cluster.KV, "/", l, &perSecond)
	return perSecond, err
}

func serveCounters(ctx context.Context) error {
	return serve(ctx, clusterkit.Options{}, func(ck *clusterkit.ClusterKit) http.Handler {
		replica.New[string](ck, tableName, replica.Options{})
		return declareCounters(ck)
	})
}

// declareCounters declares the table of counters, and returns the handler that runs a CounterLoad.
func declareCounters(ck *clusterkit.ClusterKit) http.HandlerFunc {
	counters := replica.New[int64](ck, "counters", replica.Options{})
	add := replica.Method(counters, "add", func(count *int64, _ *replica.KeyState, amount int64) (int64, error) {
		*count += amount
		return *count, nil
	})
	addSlowly := replica.Method(counters, "add slowly", func(
		count *int64, _ *replica.KeyState, amount int64,
	) (int64, error) {
		time.Sleep(time.Millisecond)
		*count += amount
		return *count, nil
	})
	operations := map[string]workload.Func{
		BySlowMethod: func(ctx context.Context, op *workload.Op) error {
			_, err := addSlowly(ctx, op.Key, 1)
			return err
		},
		ByMethod: func(ctx context.Context, op *workload.Op) error {
			_, err := add(ctx, op.Key, 1)
			return err
		},
		ByUpdate: func(ctx context.Context, op *workload.Op) error {
			_, err := counters.Update(ctx, op.Key, func(count *int64, _ *replica.KeyState) error {
				*count++
				return nil
			})
			return err
		},
	}
	return func(w http.ResponseWriter, r *http.Request) {
		var load CounterLoad
		err := json.NewDecoder(r.Body).Decode(&load)
		if err != nil || operations[load.Operation] == nil || load.Keys <= 0 {
			http.Error(w, "the body is not a valid CounterLoad", http.StatusBadRequest)
			return
		}
		result := workload.Run(r.Context(), workload.Config{
			Workers: load.Workers, Rate: load.Rate, Keys: workload.Zipf("counter-", load.Keys),
			Warmup: load.Warmup, Duration: load.Duration, Timeout: load.Timeout,
		}, operations[load.Operation])
		// A starved node completes its backlog after the others have stopped. That does not count.
		inTime := result.Where(func(s workload.Sample) bool { return s.End().Before(result.To) })
		_ = json.NewEncoder(w).Encode(inTime.PerSecond()) // the client reports a broken connection
	}
}
