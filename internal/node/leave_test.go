package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

// TestTwoOfThreeLeaveAtOnce: whoever is left has a quorum, also when the leader is
// among those that go.
func TestTwoOfThreeLeaveAtOnce(t *testing.T) { virtual(t, twoLeave) }

func twoLeave(t *testing.T, l *lab) {
	for stays := range 3 {
		nodes := l.cluster(t, 3)
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		var leaving sync.WaitGroup
		for i, c := range nodes {
			if i != stays {
				leaving.Go(func() {
					if err := c.Leave(ctx); err != nil {
						t.Errorf("%s: %v", c.ID(), err)
					}
				})
			}
		}
		leaving.Wait()
		last := nodes[stays]
		if err := last.Operate(ctx, topology.PutData{Key: "k", Value: []byte("v")}); err != nil {
			t.Errorf("%s is left and cannot commit: %v", last.ID(), err)
		}
		if voters := last.member.Load().store.Voters(); len(voters) != 1 {
			t.Errorf("%d voters are left of one node", len(voters))
		}
		cancel()
	}
}

// TestWhoHasLeftStaysOut when its supervisor starts it again, and says how it
// joins again; then it does.
func TestWhoHasLeftStaysOut(t *testing.T) { virtual(t, staysOut) }

func staysOut(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	o := optionsOf(nodes[2])
	o.JoinAddr = nodes[0].httpAddr
	if err := nodes[2].Leave(ctx); err != nil {
		t.Fatal(err)
	}
	again := create(t, o)
	err := again.Start()
	file := filepath.Join(o.DataDir, "left")
	if !errors.Is(err, ErrLeft) || !strings.Contains(err.Error(), file) {
		t.Fatalf("started again: %v", err)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	start(t, o)
	await(t, nodes[0], "three nodes", func(top *topology.Topology) bool {
		return len(top.Nodes) == 3 && healthy(top, 3)
	})
}

// TestWhoEndsWhileItLeavesStaysOut: the others take its record away meanwhile, and it
// knows of the order by its log alone.
func TestWhoEndsWhileItLeavesStaysOut(t *testing.T) { virtual(t, endsWhileLeaving) }

func endsWhileLeaving(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	o := optionsOf(nodes[2])
	o.JoinAddr = nodes[0].httpAddr
	if err := nodes[0].Operate(t.Context(),
		topology.SetIntent{Node: "node-3", Intent: topology.IntentLeave}); err != nil {
		t.Fatal(err)
	}
	await(t, nodes[2], "node-3 to be empty", func(top *topology.Topology) bool { return !top.Holds("node-3") })
	if err := nodes[2].Stop(); err != nil || errors.Is(nodes[2].Err(), ErrLeft) {
		t.Fatalf("it was to end before it has left: %v, %v", err, nodes[2].Err())
	}
	await(t, nodes[0], "its record to be gone", func(top *topology.Topology) bool { return top.Node("node-3") == nil })
	again := create(t, o)
	if err := again.Start(); err == nil {
		select {
		case <-again.Done():
		case <-time.After(patience):
		}
	}
	if err := again.Err(); !errors.Is(err, ErrLeft) {
		t.Errorf("started again it ends with %v, and the cluster has %d nodes", err, len(nodes[0].Topology().Nodes))
	}
}

// TestAllLeaveAtOnce: that is a cluster which is stopped. It is one again when the
// nodes are started again, and who joins then is a node like the others.
func TestAllLeaveAtOnce(t *testing.T) { virtual(t, allLeave) }

func allLeave(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	var leaving sync.WaitGroup
	for _, c := range nodes {
		leaving.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			if err := c.Leave(ctx); err == nil || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s is not told that nobody leaves: %v", c.ID(), err)
			}
			_ = c.Stop()
		})
	}
	leaving.Wait()
	var again sync.WaitGroup
	first := nodes[0].httpAddr
	for i, c := range nodes {
		o := optionsOf(c)
		if i > 0 {
			o.JoinAddr = first
		}
		nodes[i] = create(t, o)
		again.Go(func() {
			if err := nodes[i].Start(); err != nil {
				t.Errorf("%s does not start again: %v", o.NodeID, err)
			}
		})
	}
	again.Wait()
	l.start(t, config.Options{NodeID: "node-4", JoinAddr: first})
	await(t, nodes[0], "four nodes with their shares", func(top *topology.Topology) bool {
		return len(top.Nodes) == 4 && healthy(top, 3) && even(top) && top.Loads()["node-1"].Replicas > 0
	})
}

// TestRemovedWhileCutOff: a node that the cluster has forgotten finds out when it
// can ask again, and is a member again.
func TestRemovedWhileCutOff(t *testing.T) { virtual(t, removedWhileCutOff) }

func removedWhileCutOff(t *testing.T, l *lab) {
	nodes := l.cluster(t, 4)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	l.network.Isolate("10.0.0.4")
	await(t, nodes[0], "node-4 to be down", func(top *topology.Topology) bool { return !top.Active("node-4") })
	if err := nodes[0].Operate(ctx, topology.RemoveNode{Node: "node-4", Force: true}); err != nil {
		t.Fatal(err)
	}
	time.Sleep(10 * time.Second)
	l.network.Heal()
	await(t, nodes[0], "node-4 to be back", func(top *topology.Topology) bool {
		return top.Active("node-4") && healthy(top, 3)
	})
	await(t, nodes[3], "a map of today", func(top *topology.Topology) bool {
		return top.Version >= nodes[0].Topology().Version
	})
	if err := nodes[3].Operate(ctx, topology.PutData{Key: "k", Value: []byte("v")}); err != nil {
		t.Error(err)
	}
}

// TestOneRestartAtATime: of two nodes of three that announce their restart in the
// same moment one is told to wait, whomever they ask, until the other is back.
func TestOneRestartAtATime(t *testing.T) { virtual(t, oneRestart) }

func oneRestart(t *testing.T, l *lab) {
	nodes := l.cluster(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var errs [2]error
	var asking sync.WaitGroup
	for i, c := range nodes[:2] {
		asking.Go(func() { errs[i] = c.AnnounceRestart(ctx, time.Minute) })
	}
	asking.Wait()
	if (errs[0] == nil) == (errs[1] == nil) || !errors.Is(errors.Join(errs[:]...), topology.ErrConflict) {
		t.Fatalf("both are told the same: %v", errs)
	}
	may, waits := nodes[0], nodes[1]
	if errs[0] != nil {
		may, waits = waits, may
	}
	if s := nodes[2].SafeToStop(waits.ID()); s.Safe {
		t.Error("the second is said to be safe to stop")
	}
	o := optionsOf(may)
	if err := may.Stop(); err != nil {
		t.Fatal(err)
	}
	start(t, o)
	await(t, waits, "the first to be back", func(top *topology.Topology) bool {
		n := top.Node(o.NodeID)
		return n.State == topology.NodeActive && n.Restart == 0 && healthy(top, 3)
	})
	if err := waits.AnnounceRestart(ctx, time.Minute); err != nil {
		t.Errorf("the second has waited, and is told: %v", err)
	}
}
