package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

const (
	players = 12
	// pace is the time between two points of a player.
	pace = 10 * time.Millisecond
)

type node struct {
	*game
	http.Handler
}

// arena is a cluster of three nodes.
type arena struct {
	*clustertest.Cluster[node]
	t *testing.T
	// entry is the node that the players use.
	entry atomic.Pointer[node]
}

func newArena(t *testing.T) *arena {
	a := &arena{t: t, Cluster: clustertest.NewCluster(t, 3, func(ck *clusterkit.ClusterKit) node {
		g := newGame(ck)
		return node{g, g.routes()}
	})}
	a.enterAt(0)
	return a
}

func (a *arena) enterAt(i int) { a.entry.Store(new(a.App(i))) }

func (a *arena) must(err error) {
	a.t.Helper()
	if err != nil {
		a.t.Fatal(err)
	}
}

func (a *arena) score(room string) (total int, err error) {
	response := httptest.NewRecorder()
	a.entry.Load().ServeHTTP(response, httptest.NewRequest("POST", "/rooms/"+room+"/points", nil))
	if response.Code != http.StatusOK {
		return 0, errors.New(response.Body.String())
	}
	return strconv.Atoi(strings.TrimSpace(response.Body.String()))
}

func (a *arena) expectScore(room string, want int) {
	a.t.Helper()
	if total, err := a.score(room); total != want || err != nil {
		a.t.Fatalf("%s has %d points (%v), want %d", room, total, err, want)
	}
}

func (a *arena) await(what string, condition func() bool) {
	a.t.Helper()
	for began := time.Now(); !condition(); time.Sleep(pace) {
		if time.Since(began) > time.Minute {
			a.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// move makes node i the owner of a room.
func (a *arena) move(room string, i int) {
	a.t.Helper()
	p, err := a.Node(i).GetPartition(room)
	a.must(err)
	if !a.Node(i).IsPrimary(p) {
		a.must(a.Node(i).Admin().MovePartition(a.t.Context(), p.ID, "", a.Node(i).GetMyNodeID()))
	}
	a.await("the room has moved", func() bool { return a.Node(i).IsPrimary(p) })
}

// play lets each player score in its own room during an event. It returns the most acknowledged points that one room
// has lost, and the errors of the requests.
func (a *arena) play(event func()) (mostLost int, err error) {
	var totals, lost [players]int
	var failures [players]error
	turn := func(i int) error {
		total, err := a.score(fmt.Sprint("room-", i))
		if err == nil {
			lost[i] += max(0, totals[i]+1-total)
			totals[i] = total
		}
		return err
	}
	ctx, cancel := context.WithCancel(a.t.Context())
	defer cancel()
	var loops sync.WaitGroup
	for i := range players {
		loops.Go(func() {
			for wakeup.Sleep(ctx, pace) {
				if err := turn(i); err != nil {
					failures[i] = err
				}
			}
		})
	}
	time.Sleep(3 * saveInterval / 2) // The event finds both saved and unsaved points.
	event()
	cancel()
	loops.Wait()
	for i := range players {
		a.must(turn(i))
		mostLost = max(mostLost, lost[i])
	}
	return mostLost, errors.Join(failures[:]...)
}

func TestScores_PlannedChangesLoseNoPoint(t *testing.T) {
	events := map[string]func(*arena){
		"away and back": func(a *arena) {
			for _, i := range []int{1, 2, 1} {
				a.move("room-0", i)
			}
		},
		"join": func(a *arena) {
			a.must(a.Start(3))
			a.WaitHealthy()
		},
		"rolling restart": func(a *arena) {
			for i := range a.Len() {
				a.enterAt((i + 1) % a.Len())
				a.must(a.Stop(i))
				a.must(a.Start(i))
				a.WaitHealthy()
			}
		},
		"split": func(a *arena) {
			a.must(a.Node(0).Admin().SplitPartitions(a.t.Context(), 2*len(a.Node(0).Snapshot().Partitions)))
		},
	}
	for name, event := range events {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				a := newArena(t)
				if lost, err := a.play(func() { event(a) }); lost > 0 || err != nil {
					t.Errorf("a room has lost %d points, and the errors are %v", lost, err)
				}
			})
		})
	}
}

// The last node of a cluster has no quorum for its saves, so the requests must end before the nodes stop.
func TestScores_StoppingAnIdleClusterLosesNoPoint(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newArena(t)
		a.move("lobby", 2)
		a.expectScore("lobby", 1)
		time.Sleep(2 * saveInterval) // as the manual advises
		for i := range a.Len() {
			_ = a.Stop(i) // It reports that partitions refuse writes without this node.
		}
		a.must(a.Start(0, 1, 2))
		a.enterAt(0)
		a.WaitHealthy()
		a.expectScore("lobby", 2)
	})
}

func TestScores_CrashLosesOnlyUnsavedPoints(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newArena(t)
		a.move("room-0", 1)
		lost, _ := a.play(func() { // The requests in flight fail.
			a.Kill(1)
			a.must(a.Start(1))
			a.WaitHealthy()
		})
		if limit := int(saveInterval / pace); lost == 0 || lost > limit {
			t.Errorf("a room has lost %d points, want 1 to %d", lost, limit)
		}
	})
}

func TestScores_FormerOwnerNeitherSavesNorServesOldState(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newArena(t)
		a.move("lobby", 1)
		former := a.App(1)
		kept := former.open("lobby") // Without a close, the room stays in memory.
		<-kept.lock
		a.expectScore("lobby", 1)
		a.move("lobby", 2)
		a.expectScore("lobby", 2)

		late := former.open("lobby")
		late.isUnsaved = true // as after a network cut
		if err := former.save(t.Context(), late); !errors.Is(err, errTakenOver) {
			t.Errorf("the former owner's save returned %v", err)
		}
		former.close(late)

		a.move("lobby", 1)
		a.expectScore("lobby", 3)
	})
}

func TestScores_IdleRoomLeavesMemory(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newArena(t)
		a.move("lobby", 0)
		a.expectScore("lobby", 1)
		a.await("the room is unloaded", func() bool {
			g := a.App(0)
			g.mu.Lock()
			defer g.mu.Unlock()
			return len(g.rooms) == 0
		})
		a.expectScore("lobby", 2)
	})
}

func TestScores_RequestAfterASplitKeepsWhatTheJobHasNotSavedYet(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := newArena(t)
		a.move("lobby", 0)
		p, err := a.Node(0).GetPartition("lobby")
		a.must(err)
		r := a.App(0).open("lobby")
		a.must(a.App(0).load(t.Context(), r, p.Epoch))
		r.state.Points, r.isUnsaved = 7, true
		<-r.lock // The room stays in memory, and no job reaches it before the next request.
		a.WaitHealthy()

		a.must(a.Node(0).Admin().SplitPartitions(t.Context(), 2*len(a.Node(0).Snapshot().Partitions)))

		a.expectScore("lobby", 8)
	})
}
