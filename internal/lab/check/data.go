package check

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Acknowledged holds acknowledged writes. If a key gets several values, each write must be acknowledged before the
// next one starts, and the last one counts.
// The zero value is ready for use. It is safe for concurrent use.
type Acknowledged struct {
	mu     sync.Mutex
	values map[string]string
}

// Add records an acknowledged write.
func (a *Acknowledged) Add(key, value string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.values == nil {
		a.values = make(map[string]string)
	}
	a.values[key] = value
}

// Write calls set, such as a cluster.Client's Set method, until it succeeds or ctx ends, and
// records the acknowledgement.
func (a *Acknowledged) Write(
	ctx context.Context, set func(ctx context.Context, key, value string) error, key, value string,
) error {
	err := cluster.Poll(ctx, "a write of "+key, func() error { return set(ctx, key, value) })
	if err == nil {
		a.Add(key, value)
	}
	return err
}

// Len returns the number of keys.
func (a *Acknowledged) Len() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.values)
}

// Missing reads every key and returns the absent ones. It retries a failed read until ctx ends.
// A key with a wrong value is an error.
func (a *Acknowledged) Missing(ctx context.Context, client cluster.Client) ([]string, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	keys := slices.Collect(maps.Keys(a.values))
	values, err := readAll(ctx, client, keys)
	if err != nil {
		return nil, err
	}
	var missing []string
	for i, key := range keys {
		if values[i] == "" {
			missing = append(missing, key)
		} else if values[i] != a.values[key] {
			err = fmt.Errorf("%s is %.40q, want %.40q", key, values[i], a.values[key])
		}
	}
	return missing, err
}

// Verify is like Missing, but an absent key is an error too. So is an empty set of writes, which proves nothing.
func (a *Acknowledged) Verify(ctx context.Context, client cluster.Client) error {
	if a.Len() == 0 {
		return errors.New("no write was acknowledged")
	}
	lost, err := a.Missing(ctx, client)
	if len(lost) > 0 {
		return errors.Join(fmt.Errorf("%d acknowledged writes were lost, such as %q", len(lost), lost[0]), err)
	}
	return err
}

// readAll returns the value of each key.
func readAll(ctx context.Context, client cluster.Client, keys []string) ([]string, error) {
	const readers = 16
	values := make([]string, len(keys))
	errs := make([]error, readers)
	var wg sync.WaitGroup
	for reader := range readers {
		wg.Go(func() {
			for i := reader; i < len(keys) && errs[reader] == nil; i += readers {
				values[i], errs[reader] = readWithRetries(ctx, client, keys[i])
			}
		})
	}
	wg.Wait()
	return values, errors.Join(errs...)
}

func readWithRetries(ctx context.Context, client cluster.Client, key string) (value string, err error) {
	err = cluster.Poll(ctx, "a read of "+key, func() (err error) {
		attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		value, err = client.Get(attempt, key)
		return err
	})
	return value, err
}

// ReplicasAgree waits until all in-sync replicas of each partition hold the same number of keys, and have the same
// digest if they report one. The nodes must serve /kv/stats, as the examples do.
func ReplicasAgree(ctx context.Context, c *cluster.Cluster) error {
	return cluster.Poll(ctx, "the replicas to agree", func() error {
		contents := make(map[string][]string)
		for _, n := range c.Running() {
			var stats struct {
				Partitions []struct {
					Partition, Role, Digest string
					Keys                    int
				}
			}
			if err := n.Do(ctx, http.MethodGet, cluster.KV, "/kv/stats", nil, &stats); err != nil {
				return err
			}
			for _, p := range stats.Partitions {
				if p.Role == "primary" || p.Role == topology.ReplicaInSync.String() {
					contents[p.Partition] = append(contents[p.Partition], fmt.Sprintf("%d keys %s", p.Keys, p.Digest))
				}
			}
		}
		return compareContents(contents, c.Spec.Partitions)
	})
}

func compareContents(contents map[string][]string, partitions int) error {
	for partition, replicas := range contents {
		if slices.Min(replicas) != slices.Max(replicas) {
			return fmt.Errorf("the replicas of %s hold %q", partition, replicas)
		}
	}
	if len(contents) != partitions {
		return fmt.Errorf("only %d of %d partitions have an in-sync replica", len(contents), partitions)
	}
	return nil
}
