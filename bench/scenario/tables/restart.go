package tables

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/lab/cluster"
	"github.com/skshohagmiah/clusterkit/lab/fault"
	"github.com/skshohagmiah/clusterkit/lab/workload"
)

// Restart kills all nodes and starts them again. Their files stay in the page cache.
var Restart = define("restart", "measure the time from a restart of all nodes until they serve",
	options{keys: 1_000_000, valueSize: 100, runs: 3},
	func(ctx context.Context, t *trial) error {
		err := t.fill(ctx)
		for run := 0; run < t.runs && err == nil; run++ {
			err = restartAll(ctx, t)
		}
		return err
	})

func restartAll(ctx context.Context, t *trial) error {
	ctx, cancel := context.WithTimeout(ctx, command.RecoveryTimeout)
	defer cancel()
	t.Logf("restarting all nodes")
	startNodes, err := t.Inject(ctx, fault.Kill, t.Nodes()...)
	if err != nil {
		return err
	}
	start := time.Now()
	if err := startNodes(ctx); err != nil {
		return err
	}
	// A new client has no broken connections and no backoff from the outage.
	var client cluster.Client
	err = cluster.Poll(ctx, "a connection", func() (err error) {
		client, err = t.NewClient(ctx)
		return err
	})
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	// The sample is large enough to reach every partition.
	sample := min(t.keys, bulkWorkers)
	err = workload.ForEach(ctx, sample, sample, func(ctx context.Context, i int) error {
		return rewrite(ctx, client, key(i), workload.Value(i, t.valueSize))
	})
	if errors.Is(err, errLostValue) {
		t.Check("no lost writes", err)
	}
	if err != nil {
		return err
	}
	t.AddDuration("restart until reads and writes", time.Since(start))
	if err := t.WaitSettled(ctx); err != nil {
		return err
	}
	t.AddDuration("restart until in sync", time.Since(start))
	return nil
}

var errLostValue = errors.New("the restart lost its value: use a durable system")

// rewrite verifies the value of a key and writes it again. It retries failed requests.
func rewrite(ctx context.Context, client cluster.Client, key, want string) error {
	var got string
	err := cluster.Poll(ctx, "a read", func() (err error) {
		got, err = client.Get(ctx, key)
		return err
	})
	if err != nil {
		return err
	}
	if got != want {
		return fmt.Errorf("key %s: %w", key, errLostValue)
	}
	return cluster.Poll(ctx, "a write", func() error { return client.Set(ctx, key, want) })
}
