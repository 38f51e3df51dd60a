package statemachine_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
)

// damageLog proposes commands, and restarts all nodes. The victims then have a bad block in the middle of their logs.
func (c *cluster) damageLog(victims ...int) {
	random := rand.New(rand.NewPCG(1, 1))
	var middle []byte
	for i := range 100 {
		note := make([]byte, 4000)
		for j := range note {
			note[j] = byte(random.IntN(128))
		}
		if i == 50 {
			middle = note[100:116]
		}
		c.totals["alice"] = must(c.App(0).Propose(c.t.Context(), "alice", add{Amount: 1, Note: string(note)}))
	}
	c.check()
	nodes := c.Running()
	for _, node := range nodes {
		if err := service.Of(attach.Of(c.Node(node))).Server().Storage().Flush(c.t.Context()); err != nil {
			c.t.Fatal(err)
		}
	}
	c.Kill(nodes...)
	for _, node := range victims {
		isDamaged := false
		for _, path := range must(filepath.Glob(filepath.Join(server.Dir(c.DataDir(node)), "data", "*.sst"))) {
			content := must(os.ReadFile(path))
			if at := bytes.Index(content, middle); at >= 0 {
				content[at] ^= 1
				isDamaged = os.WriteFile(path, content, 0o600) == nil
			}
		}
		if !isDamaged {
			c.t.Fatalf("no sstable of node %d has the command", node)
		}
	}
	c.Restart(nodes...)
}

func TestDamagedLog_IsRepairedBeforeTheReplay(t *testing.T) {
	runCustom(t, 3, 3, inMemory.with(), func(t *testing.T, c *cluster) {
		c.damageLog(0, 1)
		c.add(0, "alice", 1)
		c.awaitAllApplying()
		c.check()
	})
}

func TestPromote_NeverReplaysALogWithAHole(t *testing.T) {
	forEachKind(t, func(t *testing.T, k kind) {
		c := newCluster(t, k, 3)
		c.damageLog(0, 1, 2)
		c.promote("alice")
		// No command was synced, so the only consistent state that is left is the empty one.
		c.totals["alice"] = 0
		c.add(0, "alice", 1)
		c.check()
	})
}

// A single node can commit while its machine is still waiting for the damaged log. The restart of the log would discard
// such a command, although the caller has proposed it after the promotion.
func TestPromote_KeepsACommandThatIsProposedRightAfterIt(t *testing.T) {
	runCustom(t, 1, 1, onDisk.with(), func(t *testing.T, c *cluster) {
		c.damageLog(0)
		c.promote("alice")
		c.totals["alice"] = 0
		c.add(0, "alice", 1)
		c.check()
	})
}

// Each case damages the only replica, reads the error of a command, and runs the promotion that it recommends.
func TestPromote_DoesWhatTheErrorSays(t *testing.T) {
	const oldTotal = 7
	promoteCommand := regexp.MustCompile(`"clusterkit promote (\S+) (\S+)"`)
	for name, test := range map[string]struct {
		// damage changes the replica's directory. older is a copy of it that has oldTotal.
		damage  func(dir, older string) error
		promise string
		total   int64
	}{
		"lost directory": {
			damage:  func(dir, _ string) error { return os.RemoveAll(dir) },
			promise: "starts the machine empty",
		},
		"damaged manifest": {
			damage:  func(dir, _ string) error { return os.Truncate(filepath.Join(dir, "manifest.json"), 1) },
			promise: "starts the machine empty",
		},
		"older directory": {
			damage:  func(dir, older string) error { return errors.Join(os.RemoveAll(dir), os.Rename(older, dir)) },
			promise: "continues from the state that was saved at command", total: oldTotal,
		},
	} {
		t.Run(name, func(t *testing.T) {
			runEachKind(t, 1, 1, func(t *testing.T, c *cluster) {
				c.add(0, "alice", oldTotal)
				dir, older := c.machineFiles(0, "0")[0], c.DataDir(0)+".older"
				c.stopAndStart(func() { c.succeed(os.CopyFS(older, os.DirFS(dir))) })
				c.add(0, "alice", 1)
				c.awaitTrims()
				c.stopAndStart(func() { c.succeed(test.damage(dir, older)) })

				_, err := c.App(0).Propose(t.Context(), "alice", add{})
				command := promoteCommand.FindStringSubmatch(fmt.Sprint(err))
				if command == nil {
					t.Fatalf("the error recommends no promotion: %v", err)
				}
				c.wantText("the error", err.Error(), test.promise)
				c.awaitAdvice("if it has lost its state, clusterkit promote starts it empty")
				c.succeed(c.Node(0).Admin().PromoteReplica(t.Context(), command[1], command[2]))

				clear(c.totals)
				c.totals["alice"] = test.total
				c.add(0, "alice", 1)
				c.check()
			})
		})
	}
}

func TestPromote_DoesWhatHealthSaysAboutADamagedLog(t *testing.T) {
	runCustom(t, 1, 1, inMemory.with(), func(_ *testing.T, c *cluster) {
		const savedTotal = 7
		c.add(0, "alice", savedTotal)
		c.stopAndStart(func() {})
		c.damageLog(0)
		c.awaitAdvice("returns to its last saved state")
		c.promote("alice")
		c.totals["alice"] = savedTotal
		c.add(0, "alice", 1)
		c.check()
	})
}

func (c *cluster) awaitAdvice(text string) {
	c.t.Helper()
	c.await("health says: "+text, func() bool {
		return strings.Contains(fmt.Sprint(c.Node(0).Health().Problems), text)
	})
}
