package system

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// TestMain lets the test binary act as the node program of the embedded systems.
func TestMain(m *testing.M) {
	if os.Getenv(cluster.ServeVariable) != "" {
		command.Main(nil, All())
	}
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestSlowDisk_DelaysTableLog(t *testing.T) {
	if testing.Short() {
		t.Skip("compares wall-clock times; make test-long runs it")
	}
	const delay = 100 * time.Millisecond
	for name, f := range map[string]fault.Fault{
		"all files": fault.SlowDisk(delay),
		"log only":  fault.SlowDisk(delay, fault.TableLog...),
	} {
		t.Run(name, func(t *testing.T) {
			if f.Available() != nil || os.Geteuid() != 0 {
				t.Skip("the fault needs strace and root")
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			d, err := Table.Start(ctx, cluster.Spec{Dir: t.TempDir(), Nodes: 1, Partitions: 1, Replicas: 1})
			must(t, err)
			defer d.Close()
			client, err := d.NewClient(ctx)
			must(t, err)
			defer func() { _ = client.Close() }()
			fastestWrite := func() time.Duration {
				fastest := time.Hour
				for i := range 8 {
					start := time.Now()
					must(t, client.Set(ctx, "key", workload.Value(i, 10)))
					fastest = min(fastest, time.Since(start))
				}
				return fastest
			}
			before := fastestWrite()
			heal, err := f.Inject(ctx, d, d.Nodes()...)
			must(t, err)
			during := fastestWrite()
			must(t, heal(ctx))
			after := fastestWrite()
			t.Logf("fastest write: %v before, %v during, %v after", before, during, after)
			if before >= delay || during < delay || after >= delay {
				t.Errorf("want a delay of %v during the fault only", delay)
			}
		})
	}
}
