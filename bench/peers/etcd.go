package main

import (
	"context"
	"math"
	"net"
	"slices"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

var etcdSystems = []cluster.System{
	etcdSystem("etcd", toAllMembers),
	etcdSystem("etcd-leader", toLeader),
	etcdSystem("etcd-batched", toLeaderInBatches, "--max-txn-ops=4096"),
	etcdSystem("etcd-fast", toAllMembers, "--heartbeat-interval=10", "--election-timeout=100"),
	// etcd requires an election timeout of at least five heartbeats.
	etcdSystem("etcd-fastest", toAllMembers, "--heartbeat-interval=5", "--election-timeout=25"),
}

// etcdRouting says how a client sends its requests.
type etcdRouting int

const (
	// toAllMembers is the default of the official client.
	toAllMembers etcdRouting = iota
	// toLeader saves the forwarding, but such a client does not survive a failover.
	toLeader
	// toLeaderInBatches also combines concurrent requests into one transaction.
	toLeaderInBatches
)

// etcdSystem has three members and uses the official client.
func etcdSystem(name string, routing etcdRouting, settings ...string) cluster.System {
	configure := func(n *cluster.Node, all nodeSet) error {
		var members []string
		for _, member := range all {
			members = append(members, member.ID+"=http://"+member.Addr(cluster.Raft))
		}
		peerURL, clientURL := "http://"+n.Addr(cluster.Raft), "http://"+n.Addr(cluster.KV)
		return setServer(n, "etcd", append([]string{
			"--name", n.ID, "--data-dir", n.DataPath(), "--log-level", "warn",
			"--listen-peer-urls", peerURL, "--initial-advertise-peer-urls", peerURL,
			"--listen-client-urls", clientURL, "--advertise-client-urls", clientURL,
			"--initial-cluster", strings.Join(members, ","),
			"--quota-backend-bytes", "8589934592", // 8 GiB, the largest size that etcd recommends
		}, settings...)...)
	}
	connect := func(_ context.Context, nodes nodeSet) (cluster.Deployment, error) {
		admin, err := dialEtcd(nodes)
		return etcd{nodes, admin, routing}, err
	}
	start := launcher{3, configure, connect}.start
	return cluster.System{Name: name, Durability: "2 of 3 disks", Linearizable: true, Start: start}
}

type etcd struct {
	nodeSet
	admin   etcdClient
	routing etcdRouting
}

func (e etcd) NewClient(ctx context.Context) (cluster.Client, error) {
	if e.routing == toAllMembers {
		return dialEtcd(e.nodeSet)
	}
	_, leader, err := e.status(ctx)
	if err != nil {
		return nil, err
	}
	client, err := dialEtcd(nodeSet{leader})
	if e.routing == toLeaderInBatches {
		return &batchedEtcdClient{etcdClient: client}, err
	}
	return client, err
}

func (e etcd) Owners(ctx context.Context) (func(string) *cluster.Node, error) {
	_, leader, err := e.status(ctx)
	return func(string) *cluster.Node { return leader }, err
}

func (e etcd) WaitSettled(ctx context.Context) error {
	return retry(ctx, "etcd to settle", func(ctx context.Context) error {
		before, _, err := e.status(ctx)
		if err != nil {
			return err
		}
		after, _, err := e.status(ctx)
		if err == nil && slices.Min(after) < slices.Max(before) {
			return errBehind
		}
		return err
	})
}

// status returns the applied index of each running member, and the leader.
func (e etcd) status(ctx context.Context) (indexes []uint64, leader *cluster.Node, err error) {
	for _, n := range cluster.Running(e.nodeSet) {
		// After a refused connection, Status would wait a second before it tries again.
		if err := checkListening(ctx, n.Addr(cluster.KV)); err != nil {
			return nil, nil, err
		}
		status, err := e.admin.Status(ctx, n.Addr(cluster.KV))
		if err != nil {
			return nil, nil, err
		}
		if status.Header.MemberId == status.Leader {
			leader = n
		}
		indexes = append(indexes, status.RaftAppliedIndex)
	}
	if leader == nil {
		return nil, nil, errNoLeader
	}
	return indexes, leader, nil
}

// checkListening returns an error unless the address accepts a TCP connection.
func checkListening(ctx context.Context, addr string) error {
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	return conn.Close()
}

func (e etcd) Close() {
	_ = e.admin.Close() // the error only repeats that the client is closed
	e.nodeSet.Close()
}

type etcdClient struct{ *clientv3.Client }

func dialEtcd(nodes nodeSet) (etcdClient, error) {
	client, err := clientv3.New(clientv3.Config{
		Endpoints: cluster.Addrs(nodes, cluster.KV), Logger: zap.NewNop(),
		MaxCallSendMsgSize: math.MaxInt32, // Only the server limits a request.
	})
	return etcdClient{client}, err
}

func (c etcdClient) Get(ctx context.Context, key string) (string, error) {
	response, err := c.KV.Get(ctx, key)
	if err != nil || len(response.Kvs) == 0 {
		return "", err
	}
	return string(response.Kvs[0].Value), nil
}

func (c etcdClient) Set(ctx context.Context, key, value string) error {
	_, err := c.Put(ctx, key, value)
	return err
}

func (c etcdClient) Delete(ctx context.Context, key string) error {
	_, err := c.KV.Delete(ctx, key)
	return err
}

// SetMany uses one transaction. etcd allows 128 operations in it.
func (c etcdClient) SetMany(ctx context.Context, values map[string]string) error {
	var puts []clientv3.Op
	for key, value := range values {
		puts = append(puts, clientv3.OpPut(key, value))
	}
	_, err := c.Txn(ctx).Then(puts...).Commit()
	return err
}

func (c etcdClient) ReadRange(ctx context.Context, after string, limit int) ([]string, error) {
	page, err := c.KV.Get(ctx, after+"\x00", clientv3.WithFromKey(), clientv3.WithLimit(int64(limit)))
	if err != nil {
		return nil, err
	}
	var values []string
	for _, pair := range page.Kvs {
		values = append(values, string(pair.Value))
	}
	return values, nil
}
