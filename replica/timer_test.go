package replica_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

// gameNode is a node with the code of ExampleMethod_timer.
type gameNode struct {
	games     *replica.Table[Game]
	startTurn replica.Call[time.Duration, time.Time]
}

func newGameNode(node *clusterkit.ClusterKit) gameNode {
	games, startTurn := declareGames(node)
	return gameNode{games, startTurn}
}

func (n gameNode) mustStartTurn(t *testing.T, key string, limit time.Duration) time.Time {
	t.Helper()
	deadline, err := n.startTurn(t.Context(), key, limit)
	if err != nil {
		t.Fatal(err)
	}
	return deadline
}

func (n gameNode) expectLostTurns(t *testing.T, key string, want int) {
	t.Helper()
	if game, err := n.games.Get(t.Context(), key); err != nil || game.LostTurns != want {
		t.Errorf("game %s has %d lost turns, want %d: %v", key, game.LostTurns, want, err)
	}
}

func TestTimerExample_FiresOnceThroughFailures(t *testing.T) {
	t.Parallel()
	type cluster = *clustertest.Cluster[gameNode]
	for name, fail := range map[string]func(cluster){
		"kill": func(c cluster) { c.Kill(0) },
		"cut":  func(c cluster) { c.Partition(0) },
		"outage past the deadlines": func(c cluster) {
			c.Kill(0, 1, 2)
			time.Sleep(5 * time.Second)
			c.Restart(0, 1, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				const count = 60
				c := clustertest.NewCluster(t, 3, newGameNode)
				failure := time.Now().Add(2 * time.Second)
				for i := range count { // The deadlines are 1 ms apart, around the failure.
					offset := time.Duration(i-count/2) * time.Millisecond
					c.App(1).mustStartTurn(t, fmt.Sprint(i), time.Until(failure)+offset)
				}
				c.App(1).mustStartTurn(t, "replaced", time.Until(failure))
				late := c.App(1).mustStartTurn(t, "replaced", 20*time.Second)
				time.Sleep(time.Until(failure))
				fail(c)

				time.Sleep(time.Until(late) - time.Second)
				c.App(1).expectLostTurns(t, "replaced", 0)
				c.Heal()
				time.Sleep(2 * time.Second)
				c.App(1).expectLostTurns(t, "replaced", 1)
				for i := range count {
					c.App(1).expectLostTurns(t, fmt.Sprint(i), 1)
				}
			})
		})
	}
}

// The test makes the calls of a Reconcile function that has read the game just before a change.
func TestTimerExample_LateCallHasNoEffect(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := clustertest.NewCluster(t, 1, newGameNode)
		games, err := replica.Dial[Game](c.Client(), "games", replica.Options{})
		if err != nil {
			t.Fatal(err)
		}
		timeOut := replica.Method(games, "time-out", (*Game).timeOut)
		expectFired := func(key string, deadline time.Time, want bool) {
			t.Helper()
			if fired, err := timeOut(t.Context(), key, deadline, replica.IfExists()); err != nil || fired != want {
				t.Errorf("timeOut = %t, %v, want %t", fired, err, want)
			}
		}
		replaced := c.App(0).mustStartTurn(t, "game", time.Minute)
		current := c.App(0).mustStartTurn(t, "game", time.Hour)
		expectFired("game", replaced, false)
		expectFired("game", current, true)
		expectFired("game", current, false)
		c.App(0).expectLostTurns(t, "game", 1)

		_, err = timeOut(t.Context(), "deleted", current, replica.IfExists())
		if !errors.Is(err, replica.ErrConditionFailed) {
			t.Errorf("timeOut of a deleted game = %v, want ErrConditionFailed", err)
		}
		if _, err := games.Get(t.Context(), "deleted"); !errors.Is(err, replica.ErrNotFound) {
			t.Errorf("Get of a deleted game = %v, want ErrNotFound", err)
		}
	})
}
