package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/skshohagmiah/clusterkit/lab/procs"
)

// natsStore is a key-value bucket with three replicas on three servers.
type natsStore struct {
	group
	conn   *nats.Conn
	stream jetstream.JetStream
	bucket jetstream.KeyValue
}

const bucketName = "peers"

// openNATS starts servers with this more in their JetStream settings.
func openNATS(settings string) func(ctx context.Context, dir string) (store, error) {
	return func(ctx context.Context, dir string) (store, error) {
		const servers = 3
		ports, err := procs.FreePorts(2 * servers)
		if err != nil {
			return nil, err
		}
		var urls, routes []string
		for i := range servers {
			urls = append(urls, fmt.Sprintf("nats://127.0.0.1:%d", ports[2*i]))
			routes = append(routes, fmt.Sprintf("nats://127.0.0.1:%d", ports[2*i+1]))
		}
		var commands [][]string
		for i := range servers {
			name := fmt.Sprintf("node-%d", i+1)
			file := filepath.Join(dir, name+".conf")
			text := fmt.Sprintf("server_name: %s\nlisten: 127.0.0.1:%d\njetstream { store_dir: "+
				"%q, %s }\ncluster { name: peers, listen: 127.0.0.1:%d, routes: [%s] }\n",
				name, ports[2*i], filepath.Join(dir, name, "data"), settings, ports[2*i+1], strings.Join(routes, ", "))
			//#nosec G703 -- in a temporary folder
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				return nil, err
			}
			commands = append(commands, []string{program("peers/nats-server"), "-c", file})
		}
		n := &natsStore{}
		if n.group, err = begin(dir, commands); err == nil {
			err = n.connect(ctx, urls)
		}
		if err != nil {
			n.close()
			return nil, err
		}
		return n, nil
	}
}

// connect makes the bucket. By default the client notices a server that hangs after minutes.
func (n *natsStore) connect(ctx context.Context, urls []string) (err error) {
	n.conn, err = nats.Connect(strings.Join(urls, ","), nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1),
		nats.ReconnectWait(50*time.Millisecond), nats.PingInterval(250*time.Millisecond), nats.MaxPingsOutstanding(2))
	if err != nil {
		return err
	}
	if n.stream, err = jetstream.New(n.conn); err != nil {
		return err
	}
	return until(ctx, func(ctx context.Context) error {
		n.bucket, err = n.stream.CreateOrUpdateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: bucketName, Replicas: 3})
		return err
	})
}

func (n *natsStore) set(ctx context.Context, key, value string) error {
	_, err := n.bucket.PutString(ctx, key, value)
	return err
}

func (n *natsStore) get(ctx context.Context, key string) (string, error) {
	entry, err := n.bucket.Get(ctx, key)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return string(entry.Value()), nil
}

func (n *natsStore) owners(ctx context.Context) (func(string) *procs.Process, error) {
	c, err := n.cluster(ctx)
	if err != nil {
		return nil, err
	}
	for _, p := range n.group {
		if p.Name == c.Leader {
			return func(string) *procs.Process { return p }, nil
		}
	}
	return nil, errNoOwner
}

func (n *natsStore) cluster(ctx context.Context) (*jetstream.ClusterInfo, error) {
	s, err := n.stream.Stream(ctx, "KV_"+bucketName)
	if err != nil {
		return nil, err
	}
	return s.CachedInfo().Cluster, nil
}

func (n *natsStore) settled(ctx context.Context) error {
	return until(ctx, func(ctx context.Context) error {
		c, err := n.cluster(ctx)
		if err != nil {
			return err
		}
		for _, r := range c.Replicas {
			if !r.Current || r.Offline {
				return errBehind
			}
		}
		return nil
	})
}

func (n *natsStore) close() {
	if n.conn != nil {
		n.conn.Close()
	}
	n.kill()
}
