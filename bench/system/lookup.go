package system

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
	"github.com/skshohagmiah/clusterkit/replica"
)

// LookupCosts holds the mean durations of local calls, in nanoseconds.
type LookupCosts struct {
	// Lookup is GetPartition followed by IsPrimary, for a key that the node owns.
	Lookup float64
	// CachedGet reads 100 bytes from a table, on the primary of the key.
	CachedGet float64
}

// TimeLookups measures the costs inside a node of a table system, on one goroutine.
func TimeLookups(ctx context.Context, n *cluster.Node) (costs LookupCosts, err error) {
	err = n.Do(ctx, http.MethodPost, cluster.KV, "/", nil, &costs)
	return costs, err
}

// lookupHandler serves the requests of TimeLookups.
func lookupHandler(ck *clusterkit.ClusterKit, table *replica.Table[string]) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		costs, err := timeLocalLookups(r.Context(), ck, table)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		_ = json.NewEncoder(w).Encode(costs) // The client reports a broken connection.
	}
}

func timeLocalLookups(
	ctx context.Context, ck *clusterkit.ClusterKit, table *replica.Table[string],
) (costs LookupCosts, err error) {
	key, err := ownedKey(ck, "lookup-key-") // 16 bytes
	if err != nil {
		return costs, err
	}
	if err := table.Set(ctx, key, workload.Value(0, 100)); err != nil {
		return costs, err
	}
	if costs.Lookup, err = timeCalls(func() error { return requirePrimary(ck, key) }); err != nil {
		return costs, err
	}
	costs.CachedGet, err = timeCalls(func() error {
		_, err := table.Get(ctx, key)
		return err
	})
	return costs, err
}

func requirePrimary(ck *clusterkit.ClusterKit, key string) error {
	p, err := ck.GetPartition(key)
	if err == nil && !ck.IsPrimary(p) {
		return clusterkit.ErrNotPrimary
	}
	return err
}

// ownedKey returns a key whose primary is this node. It consists of the prefix and five digits.
func ownedKey(ck *clusterkit.ClusterKit, prefix string) (key string, err error) {
	for i := range 1000 {
		key = prefix + strconv.Itoa(10_000+i)
		if err = requirePrimary(ck, key); err == nil {
			break
		}
	}
	return key, err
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
