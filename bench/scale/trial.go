package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/wakeup"
	"github.com/skshohagmiah/clusterkit/lab/procs"
)

const (
	partitions, replicas = 256, 3
	// calmDown is how long a new cluster is given for each node until it is idle: what was opened
	// while it formed is closed, and every node has passed the rumor of every join on.
	calmDown = time.Second
	// patience bounds every wait.
	patience = time.Minute
)

// A trial is what one cluster came to. Each value is named by what it measures.
type trial map[string]float64

// lab is a cluster whose nodes say what they see.
type lab struct {
	*procs.Cluster
	said   chan news
	latest map[string]news // of each node
}

// run measures a new cluster.
func (t trial) run(ctx context.Context, nodes int) (err error) {
	dir, err := os.MkdirTemp("", "clusterkit-scale-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	self, err := os.Executable()
	if err != nil {
		return err
	}
	out, in, err := os.Pipe()
	if err != nil {
		return err
	}
	defer func() { _ = out.Close() }()
	c, err := procs.New(procs.Config{
		Binary: self, Dir: dir, Partitions: partitions, Replicas: replicas,
		Env: map[string]string{"GOMAXPROCS": "1"}, // or else a hundred processes look for work on every core
	})
	if err != nil {
		return err
	}
	l := &lab{Cluster: c, said: make(chan news, 1024), latest: make(map[string]news)}
	go l.listen(out)
	defer func() { l.Close(); _ = in.Close() }()
	for _, step := range []func(context.Context, *lab, *os.File, int) error{t.form, t.rest, t.join, t.fail} {
		if err := step(ctx, l, in, nodes); err != nil {
			return err
		}
	}
	return nil
}

// listen takes what the nodes say until the last of them has ended.
func (l *lab) listen(from *os.File) {
	defer close(l.said)
	for lines := json.NewDecoder(from); ; {
		var n news
		if lines.Decode(&n) != nil {
			return
		}
		l.said <- n
	}
}

// start starts a further node, whose output is in.
func (l *lab) start(in *os.File) error {
	n, err := l.Add()
	if err != nil {
		return err
	}
	n.Launch = func(cmd *exec.Cmd) error { cmd.Stdout = in; return cmd.Start() }
	return n.Start()
}

// until waits until heard says so, which gets every news.
func (l *lab) until(ctx context.Context, what string, heard func(news) bool) error {
	late := time.After(patience)
	for {
		select {
		case n, ok := <-l.said:
			if !ok {
				return errors.New("all nodes have ended")
			}
			if l.latest[n.Node] = n; heard(n) {
				return nil
			}
		case <-late:
			return fmt.Errorf("%d nodes, waiting for %s: not within %v", len(l.Nodes), what, patience)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// settled waits until all that run are at rest in every map, and returns since when.
func (l *lab) settled(ctx context.Context) (since time.Time, err error) {
	running := l.Alive()
	err = l.until(ctx, "the cluster to settle", func(news) bool {
		since = time.Time{}
		for _, n := range running {
			said := l.latest[n.ID]
			if said.Active != len(running) || !said.Settled {
				return false
			}
			if said.At.After(since) {
				since = said.At
			}
		}
		return true
	})
	return since, err
}

// form starts the nodes, some at a time.
func (t trial) form(ctx context.Context, l *lab, in *os.File, nodes int) error {
	began := time.Now()
	for len(l.Nodes) < nodes {
		for range min(*together, nodes-len(l.Nodes)) {
			if err := l.start(in); err != nil {
				return err
			}
		}
		if err := l.until(ctx, "nodes to enter", func(n news) bool { return n.Active == len(l.Nodes) }); err != nil {
			return err
		}
	}
	formed, err := l.settled(ctx)
	if err != nil {
		return err
	}
	cpu, _, err := use(l.Nodes)
	t["nodes"], t["form_s"], t["form_cpu_s"] = float64(nodes), formed.Sub(began).Seconds(), sum(cpu)/float64(nodes)
	fmt.Printf("  formed in %.1f s\n", t["form_s"])
	return err
}

// rest measures nodes that have nothing to do.
func (t trial) rest(ctx context.Context, l *lab, _ *os.File, nodes int) error {
	if !wakeup.Sleep(ctx, time.Duration(max(10, nodes))*calmDown) {
		return ctx.Err()
	}
	sentBefore, err := sent()
	before, _, errCPU := use(l.Nodes)
	wakeup.Sleep(ctx, *idle)
	if err := errors.Join(err, errCPU, ctx.Err()); err != nil {
		return err
	}
	after, memory, err := use(l.Nodes)
	sentAfter, errSent := sent()
	if err := errors.Join(err, errSent); err != nil {
		return err
	}
	for i := range after {
		after[i] = 100 * (after[i] - before[i]) / idle.Seconds()
	}
	n := float64(nodes)
	t["idle_cpu_percent"], t["idle_cpu_most_percent"] = sum(after)/n, slices.Max(after)
	t["idle_memory_mb"], t["idle_memory_most_mb"] = sum(memory)/n, slices.Max(memory)
	t["idle_sent_bytes"] = (sentAfter - sentBefore) / idle.Seconds() / n
	fmt.Printf("  idle: %.2f %% of a core, %.1f MB, %.0f bytes/s each\n",
		t["idle_cpu_percent"], t["idle_memory_mb"], t["idle_sent_bytes"])
	return nil
}

// join adds a node.
func (t trial) join(ctx context.Context, l *lab, in *os.File, _ int) error {
	began := time.Now()
	if err := l.start(in); err != nil {
		return err
	}
	joined, err := l.settled(ctx)
	t["join_s"] = joined.Sub(began).Seconds()
	fmt.Printf("  joined in %.1f s\n", t["join_s"])
	return err
}

// fail kills the leader of Raft, and then owners that do not lead, one after the other.
func (t trial) fail(ctx context.Context, l *lab, _ *os.File, nodes int) error {
	var took []float64
	for i := range min(*kills, nodes) {
		leader, err := l.Leader(ctx)
		if err != nil {
			return err
		}
		victim := l.Node(leader)
		if i > 0 {
			victim = l.Nodes[i*nodes/min(*kills, nodes)]
			if victim.ID == leader {
				victim = l.Nodes[0]
			}
		}
		all, err := l.kill(ctx, victim)
		if err != nil {
			return err
		}
		if i > 0 {
			took = append(took, all...)
			continue
		}
		t["leader_ms"] = slices.Max(all)
		fmt.Printf("  failover of the leader: %.0f ms\n", t["leader_ms"])
	}
	if slices.Sort(took); len(took) == 0 {
		return nil // nobody else was to be killed
	}
	t["failover_p50_ms"], t["failover_p99_ms"] = took[len(took)/2], took[len(took)*99/100]
	fmt.Printf("  failover: p50 %.0f ms, p99 %.0f ms, at most %.0f ms\n",
		t["failover_p50_ms"], t["failover_p99_ms"], took[len(took)-1])
	return nil
}

// kill kills an owner, and returns how many ms it takes each other node until its map gives all that
// the dead one had led to others. The cluster is whole again when it returns.
func (l *lab) kill(ctx context.Context, victim *procs.Node) (took []float64, err error) {
	began := time.Now()
	if err := victim.Kill(); err != nil {
		return nil, err
	}
	delete(l.latest, victim.ID)
	waiting := len(l.Alive())
	err = l.until(ctx, "failover of "+victim.ID, func(n news) bool {
		if slices.Contains(n.Freed, victim.ID) {
			took = append(took, float64(n.At.Sub(began).Microseconds())/1000)
		}
		return len(took) == waiting
	})
	if err == nil {
		err = victim.Start()
	}
	if err == nil {
		_, err = l.settled(ctx)
	}
	return took, err
}

// use returns what each node has used of the processors, in seconds, and its memory in MB.
func use(nodes []*procs.Node) (cpu, memory []float64, err error) {
	for _, n := range nodes {
		c, errCPU := n.CPU()
		m, errMemory := n.Memory()
		cpu, memory, err = append(cpu, c.Seconds()), append(memory, m), errors.Join(err, errCPU, errMemory)
	}
	return cpu, memory, err
}

func sum(values []float64) (all float64) {
	for _, v := range values {
		all += v
	}
	return all
}

// sent is how many bytes have gone over loopback, headers included, whoever sent them.
func sent() (float64, error) {
	b, err := os.ReadFile("/sys/class/net/lo/statistics/tx_bytes")
	if err != nil {
		return 0, err
	}
	return strconv.ParseFloat(strings.TrimSpace(string(b)), 64)
}
