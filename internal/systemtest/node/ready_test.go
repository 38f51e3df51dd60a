package node_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// TestReady_UnaffectedByWeightOverride checks that a node stays ready, and does not register again,
// when an operator sets a weight that differs from its options.
func TestReady_UnaffectedByWeightOverride(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		n := c.form(3)[1]
		if err := n.Operator.Operate(t.Context(), fsm.SetWeight{Node: n.ID(), Weight: 2}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // lets the rebalance finish
		before := n.Consensus().LastLogIndex
		time.Sleep(10 * time.Second)
		if grown := n.Consensus().LastLogIndex - before; grown != 0 {
			t.Errorf("the Raft log of an idle cluster grew by %d entries", grown)
		}
		for _, check := range n.Readiness.Ready() {
			if !check.OK {
				t.Errorf("not ready: %+v", check)
			}
		}
	})
}

// waitReadyFor calls WaitReady with a timeout.
func waitReadyFor(t *testing.T, n *Node, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	return n.Readiness.WaitReady(ctx)
}

// readyStatus returns the status code of GET /ready.
func readyStatus(t *testing.T, n *Node) int {
	w := httptest.NewRecorder()
	n.Handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/ready", nil))
	return w.Code
}

func TestWaitReady_BlocksUntilQuorumReturns(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		nodes := c.form(3)
		// A graceful stop would transfer the votes, so simulate a crash of every node.
		c.Kill(0, 1, 2)

		first := c.restart(nodes[0])
		err := waitReadyFor(t, first, 10*time.Second)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "leader (") {
			t.Fatalf("WaitReady without a quorum = %v, want a deadline error that names the leader check", err)
		}
		if status := readyStatus(t, first); status != http.StatusServiceUnavailable {
			t.Errorf("GET /ready without a quorum = %d, want 503", status)
		}

		result := make(chan error, 1)
		go func() { result <- waitReadyFor(t, first, time.Minute) }()
		c.restart(nodes[1])
		c.restart(nodes[2])
		if err := <-result; err != nil {
			t.Fatalf("WaitReady with a quorum = %v", err)
		}
		if status := readyStatus(t, first); status != http.StatusOK {
			t.Errorf("GET /ready after WaitReady = %d, want 200", status)
		}
	})
}

func TestWaitReady_ReturnsWhyNodeStopped(t *testing.T) {
	errDisk := errors.New("disk failure")
	for _, tc := range []struct {
		name string
		stop func(*Node)
		want error
	}{
		{"Stop", func(n *Node) { _ = n.Stop() }, clusterkit.ErrStopped},
		{"fatal error", func(n *Node) { n.Host().Abort(errDisk) }, errDisk},
	} {
		t.Run(tc.name, func(t *testing.T) {
			run(t, func(t *testing.T, c *cluster) {
				const unreachable = "10.0.0.99:8080"
				c.configure = func(o *clusterkit.Options) { o.JoinAddr, o.Bootstrap = unreachable, false }
				n := c.add()
				defer c.Kill(0) // Otherwise the cluster would report the failure.
				result := make(chan error, 1)
				go func() { result <- waitReadyFor(t, n, time.Minute) }()
				synctest.Wait()
				tc.stop(n)
				if err := <-result; !errors.Is(err, tc.want) {
					t.Errorf("pending WaitReady = %v, want %v", err, tc.want)
				}
				if err := waitReadyFor(t, n, time.Minute); !errors.Is(err, tc.want) {
					t.Errorf("later WaitReady = %v, want %v", err, tc.want)
				}
			})
		})
	}
}

func TestWaitReady_ReadinessOverridesCanceledContext(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		c.setUp = func(n *Node) {
			if err := n.Readiness.WaitReady(canceled); !errors.Is(err, context.Canceled) {
				t.Errorf("WaitReady before Start = %v, want context.Canceled", err)
			}
		}
		n := c.add()
		if err := waitReadyFor(t, n, time.Minute); err != nil {
			t.Fatal(err)
		}
		if err := n.Readiness.WaitReady(canceled); err != nil {
			t.Errorf("WaitReady on a ready node = %v, want nil", err)
		}
	})
}

// A rollout must stop at a node that cannot reach the others, whether or not it has been a member.
func TestReady_FailsWhileAnInitialMemberCannotServe(t *testing.T) {
	t.Parallel()
	for name, keepsDisk := range map[string]bool{"old DataDir": true, "new DataDir": false} {
		t.Run(name, func(t *testing.T) {
			runWithFixedAddresses(t, func(t *testing.T, c *cluster) {
				ours, theirs := newPKI(t), newPKI(t)
				c.setInitialMembers("node-1", "node-2", "node-3")
				for i := range 3 {
					c.set(i, ours.secure)
				}
				for _, n := range c.startAll(0, 1, 2) {
					awaitReady(t, n)
				}
				if err := c.Stop(2); err != nil {
					t.Fatal(err)
				}
				if !keepsDisk {
					c.wipe(2)
				}
				outsider := c.start(2, theirs.secure)
				for range 300 {
					if isReady(outsider) {
						t.Fatal("a node with a certificate from another authority is ready")
					}
					time.Sleep(100 * time.Millisecond)
				}
				awaitReady(t, c.start(2, ours.secure))
			})
		})
	}
}
