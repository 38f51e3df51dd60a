// Command tables measures package replica: nodes that are processes of this machine, and
// the load of one more, which holds nothing and asks the others.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"golang.org/x/sys/unix"
)

var (
	nodes       = flag.Int("nodes", 5, "processes that hold the table")
	length      = flag.Duration("length", 5*time.Second, "of each measurement, after a second that does not count")
	concurrency = flag.String("concurrency", "1,64,512", "calls under way")
	volatile    = flag.Bool("volatile", false, "keep the table in memory")
	rest        = flag.Bool("rest", false, "measure instead what 64 and 1,024 partitions cost at rest")
	child       = flag.String("node", "", "internal: be the node that this describes")
	profile     = flag.Duration("profile", 0,
		"hold the last measurement for so long, and say where the first node's profiles are")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	run := measure
	if *rest {
		run = atRest
	}
	if *child != "" {
		run = serve
	}
	if err := run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, "tables:", err)
		stop()
		os.Exit(1)
	}
}

// node describes a process.
type node struct {
	ID, Dir, Join, HTTP, Raft, Gossip string
	Partitions                        int
}

// start starts a node with a table, in this process.
func (n node) start() (*clusterkit.ClusterKit, *replica.Table[string], error) {
	ck, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: n.ID, DataDir: n.Dir, HTTPAddr: n.HTTP, RaftAddr: n.Raft, GossipAddr: n.Gossip, JoinAddr: n.Join,
		Config: &clusterkit.Config{PartitionCount: n.Partitions}, Volatile: *volatile, Insecure: true, Profiling: true,
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})),
	})
	if err != nil {
		return nil, nil, err
	}
	t := replica.New[string](ck, "bench", replica.Options{})
	return ck, t, ck.Start()
}

// serve is a node until its standard input ends, as it does with the program that has
// started it.
func serve(context.Context) error {
	var n node
	if err := json.Unmarshal([]byte(*child), &n); err != nil {
		return err
	}
	ck, _, err := n.start()
	if err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, os.Stdin)
	return ck.Stop()
}

// measure starts the nodes, writes, reads, and prints what came of it.
func measure(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "clusterkit-tables-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	all, err := describe(dir, 64)
	if err != nil {
		return err
	}
	pids := []int{os.Getpid()}
	for _, n := range all[:*nodes] {
		cmd, err := launch(n)
		if err != nil {
			return err
		}
		defer func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait() // it was killed
		}()
		pids = append(pids, cmd.Process.Pid)
		time.Sleep(100 * time.Millisecond) // the first one founds
	}
	debug.SetGCPercent(400) // as in kvlab
	ck, table, err := all[*nodes].start()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, ck.Stop()) }()
	if err := ck.Admin().Cordon(ctx, ck.GetMyNodeID()); err != nil {
		return err
	}
	if err := settled(ctx, ck); err != nil {
		return err
	}
	kind := "on disk"
	if *volatile {
		kind = "in memory"
	}
	fmt.Printf("%s, %d cores, %s: a table on %d nodes, %d partitions, 3 replicas, 100-byte values, %s\n",
		time.Now().UTC().Format(time.DateTime), runtime.NumCPU(), runtime.Version(), *nodes, 64, kind)
	if *profile > 0 {
		fmt.Println("profiles: http://" + all[0].HTTP + "/debug/pprof/")
	}
	value := strings.Repeat("v", 100)
	calls := []func(context.Context, string) error{
		func(ctx context.Context, key string) error { return table.Set(ctx, key, value) },
		func(ctx context.Context, key string) error {
			if got, err := table.Get(ctx, key); err != nil || got != "" && got != value {
				return errors.Join(err, fmt.Errorf("%s is %q", key, got))
			}
			return nil
		},
	}
	for i, name := range []string{"write", "read"} {
		for text := range strings.SplitSeq(*concurrency, ",") {
			n, err := strconv.Atoi(text)
			if err != nil {
				return fmt.Errorf("-concurrency: %w", err)
			}
			if err := load(ctx, name, n, pids, calls[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

// describe returns the nodes, and one more.
func describe(dir string, partitions int) ([]node, error) {
	all := make([]node, *nodes+1)
	for i := range all {
		var ports [3]string
		for k := range ports {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				return nil, err
			}
			defer func() { _ = l.Close() }()
			ports[k] = l.Addr().String()
		}
		all[i] = node{
			ID: "node-" + strconv.Itoa(i+1), Dir: filepath.Join(dir, strconv.Itoa(i+1)), HTTP: ports[0],
			Raft: ports[1], Gossip: ports[2], Partitions: partitions,
		}
		if i > 0 {
			all[i].Join = all[0].HTTP
		}
	}
	return all, nil
}

func launch(n node) (*exec.Cmd, error) {
	text, err := json.Marshal(n)
	if err != nil {
		return nil, err
	}
	//#nosec G204 G702 -- this program
	cmd := exec.Command("/proc/self/exe", append(os.Args[1:], "-node", string(text))...)
	// as in kvlab
	cmd.Stderr, cmd.Env = os.Stderr, append(os.Environ(),
		"GOGC=400", "GOMAXPROCS="+strconv.Itoa(max(1, runtime.NumCPU()/(*nodes+1))))
	if *rest {
		cmd.Env = nil // memory is measured with the defaults
	}
	if _, err := cmd.StdinPipe(); err != nil {
		return nil, err
	}
	// Late timers, as in kvlab: see slack there.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	return cmd, errors.Join(unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(time.Millisecond), 0, 0, 0), cmd.Start(),
		unix.Prctl(unix.PR_SET_TIMERSLACK, 0, 0, 0, 0))
}

// settled returns when the nodes share all partitions.
func settled(ctx context.Context, ck *clusterkit.ClusterKit) error {
	for since := time.Now(); time.Since(since) < time.Second; {
		t := ck.Snapshot()
		if t.Rebalance == nil || !t.Rebalance.Done ||
			slices.ContainsFunc(t.Partitions, func(p *clusterkit.Partition) bool {
				return p.Move != nil || p.InSync() < 3 || p.Replica(ck.GetMyNodeID()) != nil
			}) {
			since = time.Now()
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// load keeps n calls under way, and prints how they went. The pids are those of all who work
// for it.
func load(ctx context.Context, name string, n int, pids []int, call func(context.Context, string) error) error {
	begin := time.Now().Add(time.Second)
	end := begin.Add(max(*length, *profile))
	took, failed := make([][]time.Duration, n), make([]error, n)
	var callers sync.WaitGroup
	for i := range n {
		callers.Go(func() {
			for ctx.Err() == nil && failed[i] == nil {
				asked := time.Now()
				if asked.After(end) {
					return
				}
				failed[i] = call(ctx, "key-"+strconv.Itoa(rand.IntN(10_000))) //#nosec G404 -- a load
				if asked.After(begin) {
					took[i] = append(took[i], time.Since(asked))
				}
			}
		})
	}
	time.Sleep(time.Until(begin))
	before := worked(pids)
	time.Sleep(time.Until(end))
	used := worked(pids) - before
	callers.Wait()
	all := slices.Sorted(slices.Values(slices.Concat(took...)))
	if err := errors.Join(errors.Join(failed...), ctx.Err()); err != nil || len(all) == 0 {
		return fmt.Errorf("%s: %d calls, %w", name, len(all), err)
	}
	fmt.Printf("%-5s %4d at once: %7.0f per s, p50 %8v, p99 %8v, CPU each %6v\n",
		name, n, float64(len(all))/end.Sub(begin).Seconds(),
		all[len(all)/2].Round(time.Microsecond), all[len(all)*99/100].Round(time.Microsecond),
		(used / time.Duration(len(all))).Round(time.Microsecond))
	return nil
}

// worked returns how long the processors of this machine have worked for processes.
func worked(pids []int) (sum time.Duration) {
	for _, pid := range pids {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid)) // what cannot be read counts as nothing
		_, after, _ := strings.Cut(string(stat), ") ")
		if fields := strings.Fields(after); len(fields) > 12 {
			user, _ := strconv.Atoi(fields[11])
			system, _ := strconv.Atoi(fields[12])
			sum += time.Duration(user+system) * time.Second / 100
		}
	}
	return sum
}
