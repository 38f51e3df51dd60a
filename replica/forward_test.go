package replica

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
)

// The balancer has no health checks, so it keeps sending connections to a failed node.
func TestDial_WorksThroughBalancerWhileNodesFail(t *testing.T) {
	const balancerIP, droppedIP, keys = "10.0.3.1", "10.0.9.9", 30
	runNotes(t, 3, func(l notesLab) {
		balancer, err := l.Net.Host(balancerIP).NewProxy(80, nodeIP(1)+":8080", nodeIP(2)+":8080", nodeIP(3)+":8080")
		must(l.T, err)
		defer balancer.Close()
		dial := func(ctx context.Context, _, address string) (net.Conn, error) {
			if address != balancerIP+":80" {
				l.Net.Cut(notesClientIP, droppedIP)
				address = droppedIP + ":1"
			}
			return l.Net.Host(notesClientIP).DialContext(ctx, address)
		}
		c, err := client.New([]string{balancerIP + ":80"}, client.WithDialer(dial))
		must(l.T, err)
		defer c.Close()
		table, err := Dial[string](c, "notes", Options{})
		must(l.T, err)

		ctx := l.T.Context()
		firstCtx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		defer cancel()
		must(l.T, table.Set(firstCtx, "first", "call"))
		watches := l.bothWatches(ctx, table)
		for _, watch := range watches {
			defer watch.stop()
		}
		check := func(phase string) {
			l.T.Helper()
			for i := range keys {
				must(l.T, table.Set(ctx, fmt.Sprint("n", i), phase))
			}
			found := 0
			for entry, err := range table.Scan(ctx, "n") {
				if must(l.T, err); entry.Value == phase {
					found++
				}
			}
			if found != keys {
				l.T.Errorf("%s: the scan has %d current values, want %d", phase, found, keys)
			}
			must(l.T, table.Set(ctx, "k", phase))
			for _, watch := range watches {
				if event := watch.nextEvent(); event.Value != phase {
					l.T.Errorf("%s: the watch has delivered %v %q", phase, event.Type, event.Value)
				}
			}
		}
		check("healthy")
		balancer.DropStreams()
		check("the balancer has restarted")
		for i := 1; i <= 3; i++ {
			time.Sleep(30 * time.Second) // All nodes vote.
			if i == 2 {
				l.Net.Isolate(nodeIP(i))
				check("a node is silent")
				l.Net.Heal()
			} else {
				l.Crash(i)
				check(fmt.Sprint("node ", i, " has crashed"))
				l.Start(i)
			}
			l.Healthy()
		}
	})
}
