package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/lab/procs"
)

const (
	// silent strangers open connections to a node's ports and say nothing; greedy ones
	// read all partitions over and over.
	silent = 1000
	greedy = 250
	// siege is for how long a node's costs are taken, with and without them.
	siege = 15 * time.Second
	// pairs is how many followers die with strangers at the leader, and without.
	pairs = 12
	// settling is how long strangers have been there when it dies: nobody knows the
	// moment before.
	settling = 1500 * time.Millisecond
)

// strangers measures what people without any permission cost a node, and whether a
// failover takes longer while they are at the Raft leader.
func (b *bench) strangers(ctx context.Context) error {
	c, err := b.cluster(ctx)
	if err != nil {
		return err
	}
	defer func() { c.Close() }()
	leader, err := c.Leader(ctx)
	if err != nil {
		return err
	}
	n := c.Node(leader)
	if err := sleep(ctx, calmDown); err != nil {
		return err
	}
	calm, before, err := costs(ctx, n)
	if err != nil {
		return err
	}
	end := besiege(ctx, n)
	loud, after, err := costs(ctx, n)
	end()
	if err != nil {
		return err
	}
	who := fmt.Sprintf("%d silent and %d greedy strangers", silent, greedy)
	b.values(who+": % of a core", []float64{loud - calm}, 5, "%s: %% of a core ≤ 5", who)
	b.values(who+": MB", []float64{after - before}, 64, "%s: MB ≤ 64", who)

	var alone, beside []time.Duration
	for i := range 2 * pairs {
		if c, err = b.fresh(ctx, c, i); err != nil {
			return err
		}
		victim, err := choose(ctx, c, i/2, false)
		if err != nil {
			return err
		}
		end := func() {}
		if i%2 == 1 {
			if leader, err = c.Leader(ctx); err != nil {
				return err
			}
			end = besiege(ctx, c.Node(leader))
		}
		if err := sleep(ctx, settling); err != nil {
			return err
		}
		took, err := until(ctx, c, victim, victim.Kill)
		end()
		if err != nil {
			return err
		}
		if i%2 == 1 {
			beside = append(beside, took)
		} else {
			alone = append(alone, took)
		}
		if err := restart(ctx, c, victim); err != nil {
			return err
		}
	}
	b.report("kill -9 of a follower without them", alone, bar{})
	b.report("kill -9 of a follower beside them", beside, bar{})
	ratio := quantile(beside, 0.5).Seconds() / quantile(alone, 0.5).Seconds()
	b.hold(ratio <= 1.2, fmt.Sprintf("%.2f", ratio), "failover beside them, times as long: p50 ≤ 1.2")
	return nil
}

// costs returns how much of a core a node takes, in %, and its resident memory in MB.
func costs(ctx context.Context, n *procs.Node) (percent, mb float64, err error) {
	before, err := n.CPU()
	if err != nil {
		return 0, 0, err
	}
	if err := sleep(ctx, siege); err != nil {
		return 0, 0, err
	}
	used, err := n.CPU()
	if err != nil {
		return 0, 0, err
	}
	mb, err = n.Memory()
	return 100 * (used - before).Seconds() / siege.Seconds(), mb, err
}

// besiege has strangers come to a node's HTTP API and cluster port, and again when they
// are shown the door, until end is called. It returns when all have come once.
func besiege(ctx context.Context, n *procs.Node) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var all, here sync.WaitGroup
	for i := range silent + greedy {
		addr, busy := n.HTTP, i >= silent
		if !busy && i%2 == 1 {
			addr = n.Raft
		}
		here.Add(1)
		all.Go(func() {
			come := sync.OnceFunc(here.Done)
			defer come()
			for ctx.Err() == nil {
				visit(ctx, addr, busy, come)
			}
		})
	}
	here.Wait()
	return func() { cancel(); all.Wait() }
}

// visit is one connection of a stranger.
func visit(ctx context.Context, addr string, busy bool, come func()) {
	var d net.Dialer
	conn, err := d.DialContext(ctx, "tcp", addr)
	come()
	if err != nil {
		_ = sleep(ctx, time.Second)
		return
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	defer func() { _ = conn.Close() }()
	r := bufio.NewReaderSize(conn, 4<<10)
	for busy {
		if _, err := io.WriteString(conn, "GET /partitions HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
			return
		}
		resp, err := http.ReadResponse(r, nil)
		if err != nil {
			return
		}
		if _, err := io.Copy(io.Discard, resp.Body); err != nil {
			return
		}
	}
	_, _ = r.ReadByte()
}
