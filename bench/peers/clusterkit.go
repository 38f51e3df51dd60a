package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	serverside "github.com/skshohagmiah/clusterkit/examples/server-side/client"
	"github.com/skshohagmiah/clusterkit/lab/procs"
	"github.com/skshohagmiah/clusterkit/replica"
)

// clusterKit is five nodes of ours, and a client.
type clusterKit struct {
	group
	cluster *procs.Cluster
	client  *client.Client
	write   func(ctx context.Context, key, value string) error
	read    func(ctx context.Context, key string) (string, error)
}

// openServerSide starts examples/server-side.
func openServerSide(ctx context.Context, dir string) (store, error) {
	k, err := formClusterKit(ctx, dir, program("server-side"), nil)
	if err != nil {
		return nil, err
	}
	c, err := serverside.NewClient([]string{k.cluster.Nodes[0].HTTP})
	if err != nil {
		k.close()
		return nil, err
	}
	k.client.Attach(c)
	k.write = c.SetContext
	k.read = func(ctx context.Context, key string) (string, error) {
		value, err := c.GetContext(ctx, key)
		if errors.Is(err, serverside.ErrNotFound) {
			err = nil
		}
		return value, err
	}
	return k, nil
}

const tableName = "peers"

// openTable starts nodes of this program with a replica.Table.
func openTable(node string) func(ctx context.Context, dir string) (store, error) {
	return func(ctx context.Context, dir string) (store, error) { return formTable(ctx, dir, node) }
}

func formTable(ctx context.Context, dir, node string) (store, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	k, err := formClusterKit(ctx, dir, self, map[string]string{nodeVariable: node})
	if err != nil {
		return nil, err
	}
	t, err := replica.Dial[string](k.client, tableName, replica.Options{})
	if err != nil {
		k.close()
		return nil, err
	}
	k.write = func(ctx context.Context, key, value string) error { return t.Set(ctx, key, value) }
	k.read = t.Get
	return k, nil
}

// serveTable is such a node.
func serveTable(ctx context.Context, minLease time.Duration) error {
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: os.Getenv("NODE_ID"), DataDir: os.Getenv("DATA_DIR"), JoinAddr: os.Getenv("JOIN_ADDR"),
		HTTPAddr: os.Getenv("HTTP_ADDR"), RaftAddr: os.Getenv("RAFT_ADDR"), GossipAddr: os.Getenv("GOSSIP_ADDR"),
		MinLease: minLease, Logger: slog.New(slog.NewTextHandler(os.Stderr, nil)),
	})
	if err != nil {
		return err
	}
	replica.New[string](ck, tableName, replica.Options{})
	if err := ck.Start(); err != nil {
		return err
	}
	<-ctx.Done()
	return ck.Stop()
}

func formClusterKit(ctx context.Context, dir, binary string, env map[string]string) (*clusterKit, error) {
	cluster, err := procs.New(procs.Config{Binary: binary, Dir: dir, Nodes: 5, Partitions: 64, Replicas: 3, Env: env})
	if err != nil {
		return nil, err
	}
	k := &clusterKit{cluster: cluster}
	for _, n := range cluster.Nodes {
		k.group = append(k.group, &n.Process)
	}
	if err := cluster.Form(ctx); err != nil {
		cluster.Close()
		return nil, err
	}
	k.client, err = client.New([]string{cluster.Nodes[0].HTTP})
	if err != nil {
		cluster.Close()
	}
	return k, err
}

func (k *clusterKit) set(ctx context.Context, key, value string) error {
	return k.write(ctx, key, value)
}

func (k *clusterKit) get(ctx context.Context, key string) (string, error) { return k.read(ctx, key) }

func (k *clusterKit) owners(ctx context.Context) (func(key string) *procs.Process, error) {
	now, err := k.cluster.Map(ctx)
	if err != nil {
		return nil, err
	}
	m, err := k.client.WaitVersion(ctx, now.Cluster.Version)
	if err != nil {
		return nil, err
	}
	return func(key string) *procs.Process { return &k.cluster.Node(m.Locate(key).Primary.ID).Process }, nil
}

func (k *clusterKit) settled(ctx context.Context) error {
	return errors.Join(k.cluster.Settled(ctx), k.cluster.AwaitVoters(ctx, len(k.cluster.Nodes)))
}

func (k *clusterKit) close() {
	k.client.Close()
	k.cluster.Close()
}
