package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

var redisSystems = []cluster.System{
	redisSystem("redis", "no disk", "--save", ""),
	redisSystem("redis-fast-sync", "1 disk",
		"--cluster-node-timeout", "1000", "--appendonly", "yes", "--appendfsync", "always"),
}

// redisTimeout is the time after which the client gives up on a node.
const redisTimeout = 500 * time.Millisecond

// redisSystem is a Redis Cluster of three masters with two replicas each. Its client is rueidis,
// which pipelines concurrent requests.
func redisSystem(name, durability string, settings ...string) cluster.System {
	configure := func(n *cluster.Node, _ nodeSet) error {
		host, port, _ := net.SplitHostPort(n.Addr(cluster.KV))
		err := setServer(n, "redis/redis-server", append([]string{
			"--bind", host, "--port", port, "--dir", n.DataPath(), "--protected-mode", "no",
			"--cluster-enabled", "yes", "--cluster-port", strconv.Itoa(n.Ports[cluster.Gossip]),
		}, settings...)...)
		if err == nil {
			n.Setenv("LD_LIBRARY_PATH", filepath.Dir(n.Args[0]))
		}
		return err
	}
	connect := func(ctx context.Context, nodes nodeSet) (cluster.Deployment, error) {
		return createRedisCluster(context.WithoutCancel(ctx), nodes)
	}
	return cluster.System{Name: name, Durability: durability, Start: launcher{9, configure, connect}.start}
}

type redisCluster struct {
	nodeSet
	direct map[*cluster.Node]rueidis.Client
	routed rueidis.Client
}

func createRedisCluster(ctx context.Context, nodes nodeSet) (_ cluster.Deployment, err error) {
	c := redisCluster{nodeSet: nodes, direct: make(map[*cluster.Node]rueidis.Client)}
	defer func() {
		if err != nil {
			c.closeDirect()
		}
	}()
	for _, n := range nodes {
		client, err := dialRedis(n)
		if err != nil {
			return nil, err
		}
		c.direct[n] = client
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute) // the creation cannot be repeated if it is interrupted
	defer cancel()
	dir := filepath.Dir(nodes[0].Args[0])
	args := []string{"--cluster", "create", "--cluster-yes", "--cluster-replicas", "2"}
	args = append(args, cluster.Addrs(nodes, cluster.KV)...)
	//#nosec G204 -- a program in bin/peers
	cli := exec.CommandContext(ctx, filepath.Join(dir, "redis-cli"), args...)
	cli.Env = append(os.Environ(), "LD_LIBRARY_PATH="+dir)
	if output, err := cli.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("redis-cli: %w: %s", err, output)
	}
	c.routed, err = dialRedis(nodes...)
	return c, err
}

// dialRedis returns a client of one node, or a client that routes requests among several.
func dialRedis(nodes ...*cluster.Node) (rueidis.Client, error) {
	return rueidis.NewClient(rueidis.ClientOption{
		InitAddress:       cluster.Addrs(nodes, cluster.KV),
		ForceSingleClient: len(nodes) == 1,
		DisableCache:      true,
		AlwaysPipelining:  true,
		Dialer:            net.Dialer{Timeout: redisTimeout, KeepAlive: redisTimeout},
		ConnWriteTimeout:  redisTimeout,
		// A dead node sends no redirect, so the client has to poll for the new master.
		ClusterOption: rueidis.ClusterOption{ShardsRefreshInterval: 200 * time.Millisecond},
	})
}

// query sends a command to one node and returns its response as text.
func (c redisCluster) query(ctx context.Context, n *cluster.Node, command ...string) (string, error) {
	return c.direct[n].Do(ctx, c.direct[n].B().Arbitrary(command...).Build()).ToString()
}

func (c redisCluster) Owners(ctx context.Context) (func(string) *cluster.Node, error) {
	ranges, err := c.routed.Do(ctx, c.routed.B().ClusterSlots().Build()).ToArray()
	var masters [16384]*cluster.Node // by hash slot
	for _, slots := range ranges {
		fields, _ := slots.ToArray() // first slot, last slot, master, replicas
		first, _ := fields[0].AsInt64()
		last, _ := fields[1].AsInt64()
		master, _ := fields[2].ToArray() // host, port, ID
		host, _ := master[0].ToString()
		port, _ := master[1].AsInt64()
		index := slices.Index(cluster.Addrs(c.nodeSet, cluster.KV), fmt.Sprintf("%s:%d", host, port))
		for slot := first; slot <= last && index >= 0; slot++ {
			masters[slot] = c.nodeSet[index]
		}
	}
	if slices.Contains(masters[:], nil) {
		return nil, errors.Join(errNoLeader, err)
	}
	return func(key string) *cluster.Node {
		command := c.routed.B().Get().Key(key).Build()
		return masters[command.Slot()]
	}, nil
}

func (c redisCluster) WaitSettled(ctx context.Context) error {
	return retry(ctx, "Redis to settle", func(ctx context.Context) error {
		running := cluster.Running(c.nodeSet)
		masters := 0
		for _, n := range running {
			state, stateErr := c.query(ctx, n, "CLUSTER", "INFO")
			role, roleErr := c.query(ctx, n, "INFO", "replication")
			if !strings.Contains(state, "cluster_state:ok") || roleErr != nil {
				return errors.Join(errNoLeader, stateErr, roleErr)
			}
			if !strings.Contains(role, "master_link_status:up") {
				masters++
			}
		}
		if masters != 3 {
			return errBehind
		}
		return nil
	})
}

// StopNode lets a replica take over from a master first, as the Redis documentation recommends.
func (c redisCluster) StopNode(ctx context.Context, n *cluster.Node) error {
	for _, replica := range cluster.Running(c.nodeSet, n) {
		if c.checkFollows(ctx, replica, n) != nil {
			continue
		}
		_, err := c.query(ctx, replica, "CLUSTER", "FAILOVER")
		if err == nil {
			err = retry(ctx, "the failover", func(ctx context.Context) error { return c.checkFollows(ctx, n, replica) })
		}
		return errors.Join(err, n.Stop())
	}
	return n.Stop()
}

func (c redisCluster) checkFollows(ctx context.Context, replica, master *cluster.Node) error {
	role, err := c.query(ctx, replica, "INFO", "replication")
	host, port, _ := net.SplitHostPort(master.Addr(cluster.KV))
	if err == nil && !strings.Contains(role, "master_host:"+host+"\r\nmaster_port:"+port+"\r\n") {
		return fmt.Errorf("%s does not follow %s", replica.ID, master.ID)
	}
	return err
}

func (c redisCluster) closeDirect() {
	for _, client := range c.direct {
		client.Close()
	}
}

func (c redisCluster) Close() {
	c.nodeSet.Close()
	c.routed.Close()
	c.closeDirect()
}

func (c redisCluster) NewClient(context.Context) (cluster.Client, error) {
	routed, err := dialRedis(c.nodeSet...)
	return redisClient{routed}, err
}

type redisClient struct{ routed rueidis.Client }

func (c redisClient) Get(ctx context.Context, key string) (string, error) {
	value, err := c.routed.Do(ctx, c.routed.B().Get().Key(key).Build()).ToString()
	if rueidis.IsRedisNil(err) {
		return "", nil
	}
	return value, err
}

func (c redisClient) Set(ctx context.Context, key, value string) error {
	return c.routed.Do(ctx, c.routed.B().Set().Key(key).Value(value).Build()).Error()
}

func (c redisClient) Delete(ctx context.Context, key string) error {
	return c.routed.Do(ctx, c.routed.B().Del().Key(key).Build()).Error()
}

// redisIndex is a sorted set of keys. Redis has no ordered scan, so the original YCSB keeps such a set too.
const redisIndex = "index"

// Index makes keys visible to ReadRange.
func (c redisClient) Index(ctx context.Context, keys ...string) error {
	command := c.routed.B().Zadd().Key(redisIndex).ScoreMember()
	for _, key := range keys {
		command = command.ScoreMember(0, key)
	}
	return c.routed.Do(ctx, command.Build()).Error()
}

// ReadRange finds the keys in the index, and fetches their values with one pipeline per master.
func (c redisClient) ReadRange(ctx context.Context, after string, limit int) ([]string, error) {
	query := c.routed.B().Zrangebylex().Key(redisIndex).Min("("+after).Max("+").Limit(0, int64(limit))
	keys, err := c.routed.Do(ctx, query.Build()).AsStrSlice()
	if err != nil {
		return nil, err
	}
	var gets rueidis.Commands
	for _, key := range keys {
		gets = append(gets, c.routed.B().Get().Key(key).Build())
	}
	values := make([]string, len(keys))
	for i, response := range c.routed.DoMulti(ctx, gets...) {
		if values[i], err = response.ToString(); err != nil {
			return nil, err
		}
	}
	return values, nil
}

func (c redisClient) Close() error {
	c.routed.Close()
	return nil
}
