package replica_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

// Game is an object with a timer. A player who does not move in time loses the turn.
type Game struct {
	Deadline  time.Time // zero if no timer runs
	LostTurns int
}

// declareGames returns the table, and a method that starts a turn with a time limit. That replaces the running timer.
func declareGames(node *clusterkit.ClusterKit) (*replica.Table[Game], replica.Call[time.Duration, time.Time]) {
	games := replica.New[Game](node, "games", replica.Options{})
	startTurn := replica.Method(games, "start-turn",
		func(game *Game, _ *replica.KeyState, limit time.Duration) (time.Time, error) {
			game.Deadline = time.Now().Add(limit)
			return game.Deadline, nil
		})

	timeOut := replica.Method(games, "time-out", (*Game).timeOut)
	games.Reconcile(func(ctx context.Context, key string, game Game) (again time.Duration, err error) {
		if game.Deadline.IsZero() {
			return 0, nil
		}
		if wait := time.Until(game.Deadline); wait > 0 {
			return wait, nil
		}
		_, err = timeOut(ctx, key, game.Deadline, replica.IfExists()) // Do not bring back a deleted game.
		if errors.Is(err, replica.ErrConditionFailed) {
			return 0, nil
		}
		return 0, err
	})
	return games, startTurn
}

// timeOut takes effect once for a deadline, however often it is called. It reports whether this call did.
func (g *Game) timeOut(_ *replica.KeyState, deadline time.Time) (bool, error) {
	if !g.Deadline.Equal(deadline) {
		return false, nil // The timer has fired, or a player has moved just in time.
	}
	g.Deadline = time.Time{}
	g.LostTurns++
	return true, nil
}

// A timer, or reminder, is a deadline in the value. It survives a crash, because a new primary calls the Reconcile
// function for each of its keys.
func ExampleMethod_timer() {
	node, cleanUp := newExampleNode()
	defer cleanUp()
	games, startTurn := declareGames(node)
	exitOnError(node.Start())

	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_, err := startTurn(ctx, "game-7", 50*time.Millisecond)
	exitOnError(err)
	for event, err := range games.Watch(ctx, "game-7") {
		exitOnError(err)
		if event.Value.Deadline.IsZero() {
			fmt.Println("lost turns:", event.Value.LostTurns)
			break
		}
	}
	// Output: lost turns: 1
}
