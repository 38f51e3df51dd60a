package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

var natsSystems = []cluster.System{
	natsSystem("nats", "no disk", ""),
	natsSystem("nats-sync", "2 of 3 disks", "sync_interval: always"),
}

const natsConfig = `server_name: %s
listen: %s
jetstream { store_dir: %q, %s }
cluster { name: peers, listen: %s, routes: [nats://%s] }
`

// natsSystem has three servers and a JetStream key-value bucket with three replicas.
func natsSystem(name, durability, settings string) cluster.System {
	configure := func(n *cluster.Node, all nodeSet) error {
		routes := strings.Join(cluster.Addrs(all, cluster.Raft), ", nats://")
		config := fmt.Sprintf(natsConfig,
			n.ID, n.Addr(cluster.KV), n.DataPath(), settings, n.Addr(cluster.Raft), routes)
		path := filepath.Join(n.Dir, "nats.conf")
		return errors.Join(os.WriteFile(path, []byte(config), 0o600), setServer(n, "nats-server", "-c", path))
	}
	connect := func(ctx context.Context, nodes nodeSet) (cluster.Deployment, error) {
		admin, err := dialNATS(ctx, nodes)
		return natsCluster{nodes, admin}, err
	}
	return cluster.System{Name: name, Durability: durability, Start: launcher{3, configure, connect}.start}
}

type natsCluster struct {
	nodeSet
	admin natsClient
}

func (c natsCluster) NewClient(ctx context.Context) (cluster.Client, error) {
	return dialNATS(ctx, c.nodeSet)
}

func (c natsCluster) Owners(ctx context.Context) (func(string) *cluster.Node, error) {
	leader, _, err := c.status(ctx)
	return func(string) *cluster.Node { return leader }, err
}

func (c natsCluster) WaitSettled(ctx context.Context) error {
	return retry(ctx, "NATS to settle", func(ctx context.Context) error {
		_, followers, err := c.status(ctx)
		followers = slices.DeleteFunc(followers, func(p *jetstream.PeerInfo) bool { return !p.Current || p.Offline })
		if err == nil && 1+len(followers) < len(cluster.Running(c.nodeSet)) {
			return errBehind
		}
		return err
	})
}

// status returns the leader and the followers of the bucket's stream.
func (c natsCluster) status(ctx context.Context) (*cluster.Node, []*jetstream.PeerInfo, error) {
	stream, err := c.admin.streams.Stream(ctx, "KV_"+c.admin.bucket.Bucket())
	if err != nil {
		return nil, nil, err
	}
	info := stream.CachedInfo().Cluster
	for _, n := range c.nodeSet {
		if n.ID == info.Leader {
			return n, info.Replicas, nil
		}
	}
	return nil, nil, errNoLeader
}

func (c natsCluster) Close() {
	c.admin.streams.Conn().Close()
	c.nodeSet.Close()
}

type natsClient struct {
	streams jetstream.JetStream
	bucket  jetstream.KeyValue
}

// dialNATS creates the bucket if needed. It shortens the ping interval, because by default the
// client takes minutes to notice a paused server.
func dialNATS(ctx context.Context, nodes nodeSet) (c natsClient, err error) {
	conn, err := nats.Connect(strings.Join(cluster.Addrs(nodes, cluster.KV), ","), nats.MaxReconnects(-1),
		nats.ReconnectWait(50*time.Millisecond), nats.PingInterval(250*time.Millisecond), nats.MaxPingsOutstanding(2))
	if err != nil {
		return c, err
	}
	c.streams, err = jetstream.New(conn)
	if err == nil {
		c.bucket, err = c.streams.CreateOrUpdateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "bench", Replicas: 3})
	}
	if err != nil {
		conn.Close()
	}
	return c, err
}

func (c natsClient) Get(ctx context.Context, key string) (string, error) {
	entry, err := c.bucket.Get(ctx, key)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return string(entry.Value()), nil
}

func (c natsClient) Set(ctx context.Context, key, value string) error {
	_, err := c.bucket.PutString(ctx, key, value)
	return err
}

func (c natsClient) Delete(ctx context.Context, key string) error { return c.bucket.Delete(ctx, key) }

func (c natsClient) Close() error {
	c.streams.Conn().Close()
	return nil
}
