//go:build redis

package main

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/kvload"
)

// testTimeout is generous, because CI may run on a busy machine.
const testTimeout = 3 * time.Minute

func TestMain(m *testing.M) {
	logging.Disable() // The client would log each attempt to reach a server that is starting.
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// server is a redis-server process, and a client of it. It writes a snapshot only on request.
type server struct {
	*redis.Client
	process *cluster.Node
}

func startServer(t *testing.T) *server {
	process, err := cluster.NewNode(cluster.Spec{Dir: t.TempDir()}, 1)
	must(t, err)
	t.Cleanup(process.Close)
	port := strconv.Itoa(process.Ports[cluster.KV])
	process.Args = []string{"redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", process.Dir, "--save", ""}
	s := &server{redis.NewClient(&redis.Options{Addr: process.Addr(cluster.KV)}), process}
	t.Cleanup(func() { _ = s.Close() })
	s.restart(t)
	return s
}

// restart kills the server if it runs, starts it, and waits until it responds.
func (s *server) restart(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	must(t, s.process.Kill())
	must(t, s.process.Start())
	must(t, cluster.Poll(ctx, "Redis to start", func() error { return s.Ping(ctx).Err() }))
}

// deployment is a cluster of this program.
type deployment struct {
	*cluster.Cluster
	servers map[string]*server // by node ID
	client  *kvload.Client
}

// deploy starts three nodes and their servers. The context limits the rest of the test.
func deploy(t *testing.T) (context.Context, *deployment) {
	program, err := cluster.Build(t.Context(), "examples/redis")
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	d := &deployment{servers: map[string]*server{}}
	d.Cluster, err = cluster.New(ctx, program, cluster.Spec{Dir: t.TempDir(), Nodes: 3,
		Prepare: func(n *cluster.Node) error {
			d.servers[n.ID] = startServer(t)
			n.Setenv("REDIS_ADDR", d.servers[n.ID].Options().Addr)
			return nil
		},
	})
	must(t, err)
	t.Cleanup(func() {
		d.Close()
		if t.Failed() {
			for _, n := range d.Nodes() {
				t.Logf("the log of %s:\n%s", n.ID, n.Output())
			}
		}
	})
	d.client = kvload.NewClient(d.Cluster)
	must(t, d.Form(ctx))
	must(t, d.WaitVoters(ctx, 3))
	return ctx, d
}

// compareReplicas fails if two servers differ in a partition that both hold. Reads see only the primaries.
func (d *deployment) compareReplicas(ctx context.Context) error {
	doc, err := d.Topology(ctx)
	if err != nil {
		return err
	}
	for partition, ids := range cluster.Holders(doc) {
		var previous map[string]string
		for i, id := range ids {
			records, err := d.servers[id].HGetAll(ctx, id+":"+partition).Result()
			if err != nil {
				return err
			}
			if i > 0 && !maps.Equal(records, previous) {
				return fmt.Errorf("%s differs between %s and %s", partition, ids[i-1], id)
			}
			previous = records
		}
	}
	return nil
}
