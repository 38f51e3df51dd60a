package statemachine_test

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/tablehost"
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
		if err := service.Of(tablehost.Of(c.Node(node))).Server().Storage().Flush(c.t.Context()); err != nil {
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
