//go:build redis

package main

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// largeKeys is enough for the values to outweigh the buffers of a server, whose size varies.
const largeKeys = 128

var largeValue = strings.Repeat("x", maxValueBytes)

// limitMemory sets maxmemory. With 1 the server is always full, and with 0 never.
func (s *server) limitMemory(t *testing.T, bytes int) {
	must(t, s.ConfigSet(t.Context(), "maxmemory", strconv.Itoa(bytes)).Err())
}

// fill stores the large keys, and then gives the servers of the nodes less memory than the values need.
func (d *deployment) fill(ctx context.Context, t *testing.T, nodes ...string) {
	for i := range largeKeys {
		_, err := d.client.Do(ctx, http.MethodPut, fmt.Sprint(i), largeValue)
		must(t, err)
	}
	must(t, d.WaitRecovered(ctx))
	for _, id := range nodes {
		d.servers[id].limitMemory(t, largeKeys*maxValueBytes)
	}
}

// readAndDelete checks the values of some large keys, and deletes them.
func (d *deployment) readAndDelete(ctx context.Context, t *testing.T, first, end int) {
	for i := first; i < end; i++ {
		key := fmt.Sprint(i)
		must(t, d.client.Verify(ctx, key, largeValue))
		_, err := d.client.Do(ctx, http.MethodDelete, key, "")
		must(t, err)
		must(t, d.client.Verify(ctx, key, ""))
	}
}

// refusesValues checks that a put fails without an effect, and that the error names the node.
func (d *deployment) refusesValues(ctx context.Context, t *testing.T, node string) {
	d.waitFullReported(ctx, t, true)
	must(t, cluster.Poll(ctx, "the refusal", func() error {
		_, err := d.client.Try(ctx, http.MethodPut, "refused", "blue")
		if err == nil {
			t.Fatalf("a value was accepted while the server of %s is full", node)
		}
		if strings.HasPrefix(err.Error(), "507") && strings.Contains(err.Error(), node) {
			return nil
		}
		return err
	}))
	must(t, d.client.Verify(ctx, "refused", ""))
}

// waitFullReported waits until the health on every node names a full one, or none. Any of them may be the primary.
func (d *deployment) waitFullReported(ctx context.Context, t *testing.T, want bool) {
	must(t, cluster.Poll(ctx, "the health to follow the servers", func() error {
		for _, n := range d.Running() {
			var health struct{ Problems []clusterkit.Problem }
			if err := n.Get(ctx, "/health/detailed", &health); err != nil {
				return err
			}
			if strings.Contains(fmt.Sprint(health.Problems), "full") != want {
				return fmt.Errorf("the health on %s is %v", n.ID, health)
			}
		}
		return nil
	}))
}

// recovers checks that a put succeeds, and that all replicas end up in sync and equal.
func (d *deployment) recovers(ctx context.Context, t *testing.T) {
	_, err := d.client.Do(ctx, http.MethodPut, "color", "blue")
	must(t, err)
	d.waitFullReported(ctx, t, false)
	must(t, d.WaitRecovered(ctx))
	must(t, cluster.Poll(ctx, "equal replicas", func() error { return d.compareReplicas(ctx) }))
}

func TestRedis_FullServersServeReadsAndDeletes(t *testing.T) {
	t.Parallel()
	ctx, d := deploy(t)
	d.fill(ctx, t, "node-1", "node-2", "node-3")
	d.refusesValues(ctx, t, "node-1")
	d.readAndDelete(ctx, t, 0, 4)

	t.Log("A failover promotes full servers, and the node that returns catches up on one.")
	must(t, d.Node("node-1").Kill())
	d.readAndDelete(ctx, t, 4, 16)
	must(t, d.Node("node-1").Start())
	must(t, d.WaitRecovered(ctx))
	d.refusesValues(ctx, t, "node-1")

	d.readAndDelete(ctx, t, 16, largeKeys)
	d.recovers(ctx, t)
}

func TestRedis_OneFullServerStaysInSync(t *testing.T) {
	t.Parallel()
	ctx, d := deploy(t)
	primary, err := d.Primary(ctx, "refused")
	must(t, err)
	follower := d.Running(primary)[0]
	d.fill(ctx, t, follower.ID)
	d.refusesValues(ctx, t, follower.ID)
	d.readAndDelete(ctx, t, 0, 4)
	must(t, d.WaitRecovered(ctx))

	t.Log("Its node misses the deletes that make room, and values that need the room.")
	must(t, follower.Kill())
	d.readAndDelete(ctx, t, 4, largeKeys)
	for i := range largeKeys {
		_, err := d.client.Do(ctx, http.MethodPut, fmt.Sprint("small-", i), "blue")
		must(t, err)
	}
	must(t, follower.Start())
	d.recovers(ctx, t)
}
