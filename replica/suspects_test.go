package replica

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/reconcile"
	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

// crashNodeEnv holds the arguments of runCrashNode in a child process.
const crashNodeEnv = "REPLICA_TEST_CRASH_NODE"

// runCrashNode runs a node whose Reconcile function does what the value says. It prints each call, and exits
// when its standard input is closed.
func runCrashNode(t *testing.T, args []string) {
	storage := clusterkit.StorageDurable
	if args[1] == "true" {
		storage = clusterkit.StorageVolatile
	}
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: filepath.Base(args[0]), DataDir: args[0], Storage: storage,
		HTTPAddr: args[2], RaftAddr: args[3], GossipAddr: args[4], JoinAddr: args[5],
		Config:   &clusterkit.Config{PartitionCount: 3, ReplicationFactor: 3},
		Logger:   slog.New(slog.DiscardHandler),
		Failover: clusterkit.Failover{Profile: clusterkit.ProfileLocal},
		Security: clusterkit.Security{Insecure: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	jobs := New[string](node, "jobs", Options{})
	jobs.Reconcile(func(ctx context.Context, key, value string) (time.Duration, error) {
		fmt.Println(key + "=" + value)
		switch value {
		case "exit":
			os.Exit(3)
		case "write-and-exit":
			_ = jobs.Set(ctx, key, value) // The process exits in any case.
			os.Exit(3)
		case "busy":
			time.Sleep(200 * time.Millisecond)
			return time.Nanosecond, nil
		}
		return 0, nil
	})
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	bufio.NewScanner(os.Stdin).Scan()
	os.Exit(0)
}

// These ports lie below the ephemeral ports, and below those that package internal/lab/cluster reserves.
const firstCrashPort, crashPortCount = 12000, 8000

var (
	// crashPortOffset keeps concurrent test processes apart.
	crashPortOffset = rand.IntN(crashPortCount)
	crashPortsTried atomic.Int64
)

// unusedAddress returns a loopback address below the ephemeral ports, so it stays free while a node restarts.
// It tries the ports in sequence, so that two nodes that have not started yet never get the same one.
func unusedAddress(t *testing.T) string {
	for range 100 {
		port := firstCrashPort + (crashPortOffset+int(crashPortsTried.Add(1)))%crashPortCount
		address := fmt.Sprint("127.0.0.1:", port)
		listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
		if err == nil && listener.Close() == nil {
			return address
		}
	}
	t.Fatal("found no free port")
	return ""
}

// crashCluster runs nodes as child processes.
type crashCluster struct {
	t       *testing.T
	args    [][]string
	jobs    *Table[string]
	client  *client.Client
	readers sync.WaitGroup

	mu sync.Mutex
	// running has nil for a node that has exited.
	running []*exec.Cmd
	calls   map[string]int
}

func startCrashCluster(t *testing.T, size int, volatile bool) *crashCluster {
	if args := os.Getenv(crashNodeEnv); args != "" {
		runCrashNode(t, strings.Split(args, "\n"))
	}
	c := &crashCluster{t: t, running: make([]*exec.Cmd, size), calls: make(map[string]int)}
	dir := t.TempDir()
	var seeds []string
	join := ""
	for i := range size {
		address := unusedAddress(t)
		c.args = append(c.args, []string{
			filepath.Join(dir, fmt.Sprint("node-", i+1)), fmt.Sprint(volatile),
			address, unusedAddress(t), unusedAddress(t), join,
		})
		seeds = append(seeds, address)
		join = seeds[0]
	}
	t.Cleanup(c.killAll)
	var err error
	c.restartDead()
	if c.client, err = client.New(seeds); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.client.Close() })
	if c.jobs, err = Dial[string](c.client, "jobs", Options{Timeout: time.Second}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.logStateIfFailed)
	pollUntil(t, "all replicas are in sync", func() bool {
		if _, err := c.jobs.Parked(t.Context()); err != nil {
			return false
		}
		c.client.Refresh()
		routes := c.jobs.raw.DB().Router().Cluster().Routes()
		isIncomplete := func(partition int) bool { return len(routes.InSync(partition)) < size }
		return !slices.ContainsFunc([]int{0, 1, 2}, isIncomplete)
	})
	return c
}

// logStateIfFailed shows whether a key that did not run was parked, or its partition was unavailable.
func (c *crashCluster) logStateIfFailed() {
	if !c.t.Failed() {
		return
	}
	ctx := context.WithoutCancel(c.t.Context())
	parked, err := c.jobs.Parked(ctx)
	c.t.Logf("the parked keys are %q (error: %v), and a write returns %v", parked, err, c.jobs.Set(ctx, "{a}probe", ""))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.t.Logf("the nodes have printed %v", c.calls)
}

// restartDead starts the nodes that do not run.
func (c *crashCluster) restartDead() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, args := range c.args {
		if c.running[i] != nil {
			continue
		}
		// The test's context ends before logStateIfFailed asks the nodes. killAll ends them afterwards.
		cmd := exec.CommandContext(context.WithoutCancel(c.t.Context()), os.Args[0], "-test.run=^"+c.t.Name()+"$")
		cmd.Env = append(os.Environ(), crashNodeEnv+"="+strings.Join(args, "\n"))
		cmd.Stderr = os.Stderr
		_, stdinErr := cmd.StdinPipe()
		stdout, stdoutErr := cmd.StdoutPipe()
		if err := errors.Join(stdinErr, stdoutErr, cmd.Start()); err != nil {
			c.t.Fatal(err)
		}
		c.running[i] = cmd
		c.readers.Go(func() {
			for lines := bufio.NewScanner(stdout); lines.Scan(); {
				c.mu.Lock()
				c.calls[lines.Text()]++
				c.mu.Unlock()
			}
			_ = cmd.Wait() // The tests expect crashes.
			c.mu.Lock()
			defer c.mu.Unlock()
			c.running[i] = nil
		})
	}
}

func (c *crashCluster) killAll() {
	c.mu.Lock()
	for _, cmd := range c.running {
		if cmd != nil {
			_ = cmd.Process.Kill() // It may have exited.
		}
	}
	c.mu.Unlock()
	c.readers.Wait()
}

func (c *crashCluster) count(call string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.calls[call]
}

// supervise restarts the nodes that exit until the condition holds.
func (c *crashCluster) supervise(what string, condition func() bool) {
	c.t.Helper()
	pollUntil(c.t, what, func() bool {
		c.restartDead()
		return condition()
	})
}

// run stores a value and waits for its call.
func (c *crashCluster) run(key, value string) {
	c.t.Helper()
	pollUntil(c.t, "the function has seen "+key, func() bool {
		err := c.jobs.Set(c.t.Context(), key, value)
		return err == nil || c.count(key+"="+value) > 0
	})
	pollUntil(c.t, "the function has seen "+key, func() bool { return c.count(key+"="+value) > 0 })
}

func (c *crashCluster) waitParked(want ...string) {
	c.t.Helper()
	c.supervise(fmt.Sprintf("the parked keys are %q", want), func() bool {
		parked, err := c.jobs.Parked(c.t.Context())
		return err == nil && slices.Equal(parked, want)
	})
}

func TestReconcile_ParksKeyAfterQuorumHasDied(t *testing.T) {
	c := startCrashCluster(t, 3, false)
	c.run("{a}innocent", "busy")
	c.run("{a}bad", "exit")
	pollUntil(t, "two nodes have died", func() bool { return c.count("{a}bad=exit") >= 2 })
	c.killAll()
	c.waitParked("{a}bad")
	deaths := c.count("{a}bad=exit")
	if deaths > 3+reconcile.MaxIsolatedAttempts {
		t.Errorf("%d processes died, want at most %d", deaths, 3+reconcile.MaxIsolatedAttempts)
	}

	c.killAll()
	before := c.count("{a}innocent=busy")
	c.supervise("the innocent key runs", func() bool { return c.count("{a}innocent=busy") > before+3 })
	c.waitParked("{a}bad")
	if got := c.count("{a}bad=exit"); got != deaths {
		t.Errorf("the parked key had %d more calls", got-deaths)
	}
	c.run("{a}bad", "fixed")
	c.waitParked()
}

func TestReconcile_ParksKeyOnVolatileNodes(t *testing.T) {
	c := startCrashCluster(t, 3, true)
	c.run("bad", "exit")
	// The third node then has the only copy of the data.
	pollUntil(t, "two nodes have died", func() bool { return c.count("bad=exit") >= 2 })
	c.waitParked("bad")
	c.run("other", "fine")
}

func TestReconcile_ParksKeyThatWritesItselfBeforeItCrashes(t *testing.T) {
	c := startCrashCluster(t, 1, false)
	c.run("bad", "write-and-exit")
	c.waitParked("bad")
	pollUntil(t, "the gauge counts the key", func() bool {
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+c.args[0][2]+"/metrics", nil)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = response.Body.Close() }()
		body, _ := io.ReadAll(response.Body)
		return strings.Contains(string(body), `clusterkit_replica_parked_keys{table="jobs"} 1`)
	})
	// A deadline replaces the table's timeout of one second, which is too short for a call that is not retried.
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := c.jobs.Delete(ctx, "bad"); err != nil {
		t.Fatal(err)
	}
	c.waitParked()
}

func TestReconcile_DoesNotParkKeyAfterUnrelatedKills(t *testing.T) {
	c := startCrashCluster(t, 1, false)
	c.run("innocent", "busy")
	for range 2*reconcile.MaxIsolatedAttempts + 2 {
		c.killAll()
		before := c.count("innocent=busy")
		c.supervise("the key runs again", func() bool { return c.count("innocent=busy") >= before+3 })
	}
	c.waitParked()
}

// After a move, the new primary can read the crash record before the old one has noted that its call was canceled.
// The key is one death short of being parked, so the test fails if any of these calls counts.
func TestReconcile_DoesNotParkKeyAfterMoves(t *testing.T) {
	var latestCall atomic.Pointer[context.Context]
	declare := reconciledBy(func(ctx context.Context, _ string, _ int) (time.Duration, error) {
		latestCall.Store(&ctx)
		<-ctx.Done()
		return 0, nil
	})
	runLab(t, 3, false, declare, func(l *lab[*Table[int]]) {
		ctx, node := l.T.Context(), l.Running()[1]
		setOrFail(l.T, node.App, "key", 1)
		storeCrashRecord(l.T, node.App, "key", reconcile.MaxIsolatedAttempts-1)
		l.Net.SetDelay(5*time.Millisecond, 0)
		var previousCall *context.Context
		for moves := range 40 {
			l.Await(time.Second, fmt.Sprintf("the function runs after %d moves", moves), func() bool {
				return latestCall.Load() != previousCall && (*latestCall.Load()).Err() == nil
			})
			previousCall = latestCall.Load()
			l.Await(time.Second, "a move starts", func() bool {
				p, err := node.Kit.GetPartition("key")
				must(l.T, err)
				target := p.Replicas[0].Node
				if target == p.Primary {
					target = p.Replicas[1].Node
				}
				return node.Kit.Admin().MovePartition(ctx, p.ID, "", target) == nil
			})
		}
	})
}

// storeCrashRecord makes a key of the table "jobs" a suspect, with the given number of deaths in isolated calls.
func storeCrashRecord(t *testing.T, table *Table[int], key string, attempts int) {
	t.Helper()
	record := protocol.Key{Table: protocol.SuspectTable("jobs"), Name: key}
	value := fmt.Appendf(nil, `{"attempts":%d}`, attempts)
	router := table.raw.DB().Router()
	request := protocol.Request{Op: protocol.OpWrite, Write: protocol.Write{
		Calls: []protocol.Call{router.NewCall(t.Context(), "", 0)},
		Scope: record, Mutations: []protocol.Mutation{{Key: record, Value: value}},
	}}
	var response protocol.Response
	must(t, router.SendByKey(t.Context(), key, &request, &response))
	must(t, tableerr.FromResponse(&response))
}
