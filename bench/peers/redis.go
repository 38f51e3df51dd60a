package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/skshohagmiah/clusterkit/lab/procs"
)

// redisCluster is three masters with two replicas each.
type redisCluster struct {
	group
	addrs  []string
	each   []*redis.Client // of the nodes
	client *redis.ClusterClient
	end    func()
}

// attempt is how long the client waits for a node before it tries another. By default it
// clings to one that hangs for 3 s.
const attempt = 500 * time.Millisecond

// openRedis starts nodes with these arguments besides those that each needs.
func openRedis(args ...string) func(ctx context.Context, dir string) (store, error) {
	return func(ctx context.Context, dir string) (store, error) {
		const count, replicas = 9, 2
		ports, err := procs.FreePorts(2 * count)
		if err != nil {
			return nil, err
		}
		logging.Disable() // it tells each connection that is refused
		r := &redisCluster{end: func() {}}
		var commands [][]string
		for i := range count {
			port := strconv.Itoa(ports[2*i])
			r.addrs = append(r.addrs, "127.0.0.1:"+port)
			r.each = append(r.each,
				redis.NewClient(&redis.Options{Addr: r.addrs[i], ReadTimeout: attempt, MaxRetries: -1}))
			commands = append(commands, append([]string{
				program("peers/redis/redis-server"), "--bind", "127.0.0.1", "--port", port, "--cluster-port",
				strconv.Itoa(ports[2*i+1]),
				"--dir", fmt.Sprintf("%s/node-%d", dir, i+1), "--cluster-enabled", "yes",
			}, args...))
		}
		if r.group, err = begin(dir, commands, libraries()); err == nil {
			err = r.form(ctx, replicas)
		}
		if err != nil {
			r.close()
			return nil, err
		}
		return r, nil
	}
}

// libraries has the programs find those that make has unpacked beside them.
func libraries() string { return "LD_LIBRARY_PATH=" + program("peers/redis") }

// form joins the nodes, and begins to refresh the client's map: by itself it does so when an
// answer tells it to, which a node that is dead does not give.
func (r *redisCluster) form(ctx context.Context, replicas int) error {
	if err := until(ctx, func(ctx context.Context) error {
		return r.all(func(c *redis.Client) error { return c.Ping(ctx).Err() })
	}); err != nil {
		return err
	}
	args := append([]string{"--cluster", "create", "--cluster-yes", "--cluster-replicas", strconv.Itoa(replicas)},
		r.addrs...)
	tool := exec.CommandContext(ctx, program("peers/redis/redis-cli"), args...) //#nosec G204 -- unpacked by make
	tool.Env = append(os.Environ(), libraries())
	if out, err := tool.CombinedOutput(); err != nil {
		return fmt.Errorf("redis-cli: %w: %s", err, out)
	}
	r.client = redis.NewClusterClient(&redis.ClusterOptions{
		Addrs: r.addrs, DialTimeout: attempt, ReadTimeout: attempt,
	})
	ctx, cancel := context.WithCancel(ctx)
	var refreshing sync.WaitGroup
	refreshing.Go(func() {
		for ctx.Err() == nil {
			r.client.ReloadState(ctx)
			time.Sleep(200 * time.Millisecond) // it does no more often
		}
	})
	r.end = func() { cancel(); refreshing.Wait(); _ = r.client.Close() }
	return r.settled(ctx)
}

// all calls f with a client of each node.
func (r *redisCluster) all(f func(*redis.Client) error) error {
	for _, c := range r.each {
		if err := f(c); err != nil {
			return err
		}
	}
	return nil
}

func (r *redisCluster) set(ctx context.Context, key, value string) error {
	return r.client.Set(ctx, key, value, 0).Err()
}

func (r *redisCluster) get(ctx context.Context, key string) (string, error) {
	value, err := r.client.Get(ctx, key).Result()
	if errors.Is(err, redis.Nil) {
		err = nil
	}
	return value, err
}

func (r *redisCluster) owners(ctx context.Context) (func(string) *procs.Process, error) {
	parts, err := r.client.ClusterShards(ctx).Result()
	if err != nil {
		return nil, err
	}
	masters := make(map[redis.SlotRange]*procs.Process)
	for _, part := range parts {
		for _, n := range part.Nodes {
			if n.Role == "master" && n.Health == "online" {
				for _, slots := range part.Slots {
					masters[slots] = r.group[slices.Index(r.addrs, fmt.Sprintf("127.0.0.1:%d", n.Port))]
				}
			}
		}
	}
	return func(key string) *procs.Process {
		slot := slotOf(key)
		for slots, master := range masters {
			if slots.Start <= slot && slot <= slots.End {
				return master
			}
		}
		return nil
	}, nil
}

// slotOf returns the hash slot of a key, by CRC16 as the specification of Redis Cluster has it.
func slotOf(key string) int64 {
	var crc uint16
	for _, b := range []byte(key) {
		crc ^= uint16(b) << 8
		for range 8 {
			carry := crc >> 15
			crc = crc<<1 ^ 0x1021*carry
		}
	}
	return int64(crc % 16384)
}

// settled asks each node whether the cluster is well, and each replica whether it follows.
func (r *redisCluster) settled(ctx context.Context) error {
	return until(ctx, func(ctx context.Context) error {
		return r.all(func(c *redis.Client) error {
			state, err := c.ClusterInfo(ctx).Result()
			if err != nil {
				return err
			}
			role, err := c.Info(ctx, "replication").Result()
			if err != nil {
				return err
			}
			follows := strings.Contains(role, "master_link_status:up") || strings.Contains(role, "connected_slaves:2")
			if !strings.Contains(state, "cluster_state:ok") || !follows {
				return errBehind
			}
			return nil
		})
	})
}

// retire has a replica take over first, as the administration guide says.
func (r *redisCluster) retire(ctx context.Context, p *procs.Process) error {
	node := r.each[slices.Index(r.group, p)]
	masterOf := func(c *redis.Client) (string, error) {
		info, err := c.Info(ctx, "replication").Result()
		_, port, _ := strings.Cut(info, "master_port:")
		port, _, _ = strings.Cut(port, "\r\n")
		return "127.0.0.1:" + port, err
	}
	for _, c := range r.each {
		if master, err := masterOf(c); err != nil || master != node.Options().Addr {
			continue
		}
		err := errors.Join(c.ClusterFailover(ctx).Err(), until(ctx, func(context.Context) error {
			if master, err := masterOf(node); err != nil || master != c.Options().Addr {
				return errBehind
			}
			return nil
		}))
		return errors.Join(err, p.Stop())
	}
	return errNoOwner
}

func (r *redisCluster) close() {
	r.end()
	_ = r.all((*redis.Client).Close)
	r.kill()
}
