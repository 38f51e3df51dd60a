package scenario

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// Silent clients connect to the HTTP and Raft ports and send nothing. Busy clients read /partitions in a loop.
const silentClients, busyClients = 1000, 250

var unauthenticatedCommand = controlCommand("unauthenticated",
	"cost of 1,250 unauthenticated clients on the leader, and their effect on failover",
	func(flags command.Flags) *int {
		return flags.Int("trials", 12, "failovers with the clients, and without them")
	},
	measureUnauthenticated)

func measureUnauthenticated(ctx context.Context, t *command.Trial, trials int) error {
	c := t.Cluster
	leader, err := c.Leader(ctx)
	if err := errors.Join(err, cluster.Sleep(ctx, quietPeriod)); err != nil {
		return err
	}
	t.Logf("measuring the leader without and with the clients")
	wait := func() error { return cluster.Sleep(ctx, 15*time.Second) }
	idleCPU, idleMemory, idleErr := cluster.MeasureCosts([]*cluster.Node{leader}, wait)
	stop := startUnauthenticated(ctx, leader)
	cpu, memory, err := cluster.MeasureCosts([]*cluster.Node{leader}, wait)
	stop()
	c.Close() // the trials use their own clusters
	if err := errors.Join(idleErr, err); err != nil {
		return err
	}
	t.AddLimited("added CPU", "% of a core", 5, cpu[0]-idleCPU[0])
	t.AddLimited("added memory", "MB", 64, memory[0]-idleMemory[0])

	// A node that keeps failing is given no primaries, so each cluster has only four trials.
	const trialsPerCluster = 4
	for first := 0; first < 2*trials; first += trialsPerCluster {
		err := withControlCluster(ctx, t.Env, func(ctx context.Context, t *command.Trial) (err error) {
			for trial := first; trial < min(first+trialsPerCluster, 2*trials) && err == nil; trial++ {
				err = killFollower(ctx, t, trial)
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	without, with := t.Report.Find(t.System.Name, failoverMetrics[0]), t.Report.Find(t.System.Name, failoverMetrics[1])
	t.AddLimited("failover ratio", "", 1.2, with.Median()/without.Median())
	return nil
}

var failoverMetrics = []string{"failover without the clients", "failover with the clients"}

// killFollower reports the time until the last survivor has applied the failover. Odd trials have the clients.
func killFollower(ctx context.Context, t *command.Trial, trial int) error {
	ctx, cancel := context.WithTimeout(ctx, controlTimeout)
	defer cancel()
	waitErr := t.WaitSettled(ctx)
	leader, err := t.Cluster.Leader(ctx)
	if err := errors.Join(waitErr, err); err != nil {
		return err
	}
	if trial%2 == 1 {
		stop := startUnauthenticated(ctx, leader)
		defer stop()
	}
	_ = cluster.Sleep(ctx, 1500*time.Millisecond) // timeKill reports the cancellation.
	followers := t.Cluster.Running(leader)
	delays, err := timeKill(ctx, t, followers[trial/2%len(followers)])
	if err == nil {
		t.AddCost(failoverMetrics[trial%2], "ms", slices.Max(delays))
	}
	return err
}

// startUnauthenticated returns when every client has dialed the node once. A client reconnects
// whenever the node closes its connection.
func startUnauthenticated(ctx context.Context, n *cluster.Node) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	config := workload.Config{Workers: silentClients + busyClients, Timeout: time.Hour}
	var dials atomic.Int64
	load := workload.Start(ctx, config, func(ctx context.Context, op *workload.Op) error {
		busy := op.Worker < busyClients
		port := cluster.HTTP
		if !busy && op.Worker%2 == 1 {
			port = cluster.Raft
		}
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", n.Addr(port))
		dials.Add(1)
		if err != nil {
			return cluster.Sleep(ctx, time.Second)
		}
		// The workload cancels ctx when this operation returns.
		context.AfterFunc(ctx, func() { _ = conn.Close() })
		reader := bufio.NewReader(conn)
		for busy && err == nil {
			err = requestPartitions(conn, reader)
		}
		_, _ = reader.ReadByte() // waits until the connection is closed
		return nil
	})
	for dials.Load() < int64(config.Workers) && ctx.Err() == nil {
		_ = cluster.Sleep(ctx, time.Millisecond) // the loop condition handles cancellation
	}
	return func() {
		cancel()
		load.Stop()
	}
}

func requestPartitions(conn net.Conn, reader *bufio.Reader) error {
	if _, err := io.WriteString(conn, "GET /partitions HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		return err
	}
	response, err := http.ReadResponse(reader, nil)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, response.Body)
	return errors.Join(err, response.Body.Close())
}
