package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
	"github.com/skshohagmiah/clusterkit/internal/lab/fault"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// exitTimeout limits the time from a disk failure to the exit of the node.
const exitTimeout = 10 * time.Second

// startCommits gives every node Raft entries to write. It sends about five a second through the nodes in turn.
func startCommits(t *trial, nodes ...*cluster.Node) *workload.Load {
	config := workload.Config{Pause: 200 * time.Millisecond, Timeout: 2 * time.Second}
	return workload.Start(t.ctx, config, func(ctx context.Context, op *workload.Op) error {
		return commit(ctx, nodes[op.Sequence%len(nodes)])
	})
}

func commit(ctx context.Context, n *cluster.Node) error {
	return n.Do(ctx, http.MethodPost, cluster.HTTP, "/data?key=disks", time.Now().UnixNano(), nil)
}

func hungRaftLog(t *trial) {
	leader := t.leader()
	others := t.Running(leader)
	t.inject(fault.Syscalls("hung-sync", []string{"fdatasync:delay_enter=600000000"}, "raft.db"), leader)
	defer startCommits(t, append([]*cluster.Node{leader}, others...)...).Stop()
	t.start = time.Now()
	t.must(t.poll(failoverTimeout, "a new leader", func() error {
		var response struct {
			ID string `json:"leader_id"`
		}
		err := others[0].Get(t.ctx, "/consensus/leader", &response)
		if err == nil && (response.ID == "" || response.ID == leader.ID) {
			return fmt.Errorf("the leader is %q", response.ID)
		}
		return err
	}))
	t.addDuration("new leader", time.Since(t.start))
	t.must(t.within(failoverTimeout, func(ctx context.Context) error { return commit(ctx, others[0]) }))
	t.sleep(4 * time.Second)
}

func hungDisk(t *trial) {
	n := t.follower()
	t.inject(fault.HungDisk(), n)
	defer startCommits(t, t.Running(n)...).Stop()
	t.start = time.Now()
	t.waitFailover(12*time.Second, n)
	t.sleep(4 * time.Second)
	t.addSlowestWrite(t.Running(n)...)
}

func failRaftSync(t *trial) {
	f := fault.Syscalls("sync-error", []string{"fdatasync:error=EIO"}, "raft.db")
	failDisk(t, t.leader(), f, "raft.db", "input/output error", "move the whole DataDir aside")
}

func failRaftWrite(t *trial) {
	f := fault.Syscalls("write-error", []string{"pwrite64:error=ENOSPC"}, "raft.db")
	failDisk(t, t.follower(), f, "raft.db", "no space left", "free some space")
}

func failTableLog(t *trial) {
	failDisk(t, t.follower(), fault.DiskError("EIO", fault.TableLog...), "write the table log", "input/output error")
}

// failDisk requires that the node is replaced, and exits with an error that contains the phrases.
func failDisk(t *trial, n *cluster.Node, f fault.Fault, phrases ...string) {
	offset := len(n.Output())
	t.inject(f, n)
	defer startCommits(t, t.Running(n)...).Stop()
	t.start = time.Now()
	t.waitFailover(failoverTimeout, n)
	requireExit(t, n, offset, phrases...)
	t.addDuration("exit", time.Since(t.start))
	t.sleep(time.Second)
}

// requireExit waits until the node exits, and applies checkExitLog to its log from offset on.
func requireExit(t *trial, n *cluster.Node, offset int, phrases ...string) {
	t.must(t.within(exitTimeout, n.WaitExit))
	t.must(checkExitLog(n.Output()[offset:], phrases...))
}

// checkExitLog verifies that a log shows no panic, and that its last four lines contain all phrases.
func checkExitLog(log string, phrases ...string) error {
	lines := strings.Split(strings.TrimSpace(log), "\n")
	tail := strings.Join(lines[max(0, len(lines)-4):], "\n")
	for _, sign := range []string{"panic:", "fatal error:", "goroutine 1 ["} {
		if strings.Contains(log, sign) {
			return fmt.Errorf("the node panicked: %s", tail)
		}
	}
	for _, phrase := range phrases {
		if !strings.Contains(tail, phrase) {
			return fmt.Errorf("the end of the log lacks %q: %s", phrase, tail)
		}
	}
	return nil
}

// requireRefusal starts a node, which must exit with an error that contains the phrases.
func requireRefusal(t *trial, n *cluster.Node, phrases ...string) {
	offset := len(n.Output())
	t.must(n.Start())
	requireExit(t, n, offset, phrases...)
}

// damageFiles damages one stopped node after another. A node must either recover, or refuse to
// start, name the file, and recover after a wipe.
func damageFiles(t *trial) {
	truncate := func(path string) error { return os.Truncate(path, 0) }
	flip := func(bits int) func(string) error {
		return func(pattern string) error { return fault.FlipBits(pattern, bits, t.rng) }
	}
	refusals := 0
	for i, damage := range []struct {
		file  string
		apply func(path string) error
		// mustRefuse is false if the damage may hit only unused bytes, or if the node can repair it.
		mustRefuse bool
		// phrases must appear in the error of a node that refuses. Without phrases, the node must start.
		phrases []string
	}{
		{"raft.db", truncate, true, []string{"raft.db"}},
		{"raft.db", os.Remove, true, []string{"raft.db"}},
		{"identity.json", flip(1), false, []string{"identity.json"}},
		{"identity.json", os.Remove, true, []string{"identity.json"}},
		{"replica/data/MANIFEST-*", flip(64), false, nil},
		{fault.TableLog[0], flip(64), false, nil},
		{fault.TableLog[0], truncate, false, nil},
		{"replica/data", os.RemoveAll, false, nil},
	} {
		n := t.Nodes()[1+i%(nodeCount-1)]
		t.must(n.Kill())
		offset := len(n.Output())
		t.must(damage.apply(n.DataPath(damage.file)))
		t.must(n.Start())
		deadline := time.Now().Add(2 * recoveryTimeout)
		t.must(t.poll(time.Until(deadline), n.ID+" to become ready or exit", func() error {
			if !n.Running() {
				return nil
			}
			return n.Get(t.ctx, "/ready", nil)
		}))
		if n.Running() {
			t.require(!damage.mustRefuse, "%s started with a damaged %s", n.ID, damage.file)
		} else {
			t.require(damage.phrases != nil, "%s did not rebuild its store after damage to %s", n.ID, damage.file)
			refusals++
			requireExit(t, n, offset, damage.phrases...)
			t.must(os.RemoveAll(n.DataPath()))
			t.must(n.Start())
			t.must(t.within(time.Until(deadline), n.WaitReady))
		}
		t.must(t.agree(2 * recoveryTimeout))
	}
	t.addCount("refused starts, of 8", refusals)
}

// wipe starts a node with an empty disk. The bootstrap node must refuse to create a second cluster.
func wipe(t *trial, n *cluster.Node) {
	t.inject(fault.Wipe, n)
	if n == t.Nodes()[0] {
		n.Setenv("BOOTSTRAP", "true")
		n.Setenv("JOIN_ADDR", "")
		requireRefusal(t, n, "is empty", "JoinAddr")
		n.Setenv("BOOTSTRAP", "")
		n.Setenv("JOIN_ADDR", t.Nodes()[1].Addr(cluster.HTTP))
	}
	t.must(n.Start())
	t.sleep(3 * time.Second)
}

func swapDirectories(t *trial) {
	a := t.follower()
	b := t.randomNode(t.Running(a))
	swap := func() error {
		inTransit := filepath.Join(a.Dir, "swap")
		return errors.Join(
			os.Rename(a.DataPath(), inTransit), os.Rename(b.DataPath(), a.DataPath()),
			os.Rename(inTransit, b.DataPath()))
	}
	t.inject(fault.Kill, a, b)
	t.must(swap())
	requireRefusal(t, a, "belongs to node", "own DataDir")
	requireRefusal(t, b, "belongs to node", "own DataDir")
	t.must(swap())
	waitForTraffic(t)
}

func shareDirectory(t *trial) {
	n := t.follower()
	ctx, cancel := context.WithTimeout(t.ctx, exitTimeout)
	defer cancel()
	second := cluster.Command(ctx, n.Args[0])
	second.Env = append(second.Env, "NODE_ID="+n.ID, "DATA_DIR="+n.DataPath(),
		"JOIN_ADDR="+t.Nodes()[0].Addr(cluster.HTTP), "HTTP_ADDR=127.0.0.1:8080", "RAFT_ADDR=127.0.0.1:9001",
		"GOSSIP_ADDR=127.0.0.1:10001", "KV_ADDR=127.0.0.1:8180")
	output, err := second.CombinedOutput()
	t.require(err != nil && ctx.Err() == nil, "the second process did not refuse the directory: %s", output)
	t.must(checkExitLog(string(output), "another process", n.DataPath()))
	t.sleep(2 * time.Second)
}
