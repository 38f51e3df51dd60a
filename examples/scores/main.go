// Command scores counts the points of game rooms in memory, and saves them to a table once a second. A move or a
// rolling restart loses no point. A crash loses those that are not saved yet, and so can stopping most nodes. If you
// cannot accept that, or do not need the speed of memory, use replica.Method as in examples/chat.
//
// Unlike a workload.State, the table outlasts a stop of all nodes. A table needs a quorum, so before such a stop, end
// the requests and wait for one more save.
//
// A planned move first cancels the RunOnPrimary job, which saves every room, and then waits for the remaining requests.
// Nothing would save their changes, so a handler must save before it replies whenever the job is not running. It also
// checks the epoch, because a key can return: if a room moves to another node and back, what this one remembers is out
// of date. Each save compares the stored epoch, so that a node that was cut off cannot overwrite its successor's work.
//
// To run it:
//
//	go build
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./scores &
//	export JOIN_ADDR=127.0.0.1:8080
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 ./scores &
//	NODE_ID=node-3 DATA_DIR=data/3 HTTP_ADDR=127.0.0.1:8082 APP_ADDR=127.0.0.1:9082 ./scores &
//	curl -X POST localhost:9081/rooms/lobby/points # 1
//	curl -X POST localhost:9082/rooms/lobby/points # 2
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
	"github.com/skshohagmiah/clusterkit/workload"
)

const (
	saveInterval = time.Second
	// saveTimeout limits one pass over the rooms of a partition. The last pass must fit into a shutdown.
	saveTimeout     = 10 * time.Second
	concurrentSaves = 32
)

var errTakenOver = errors.New("a later owner has loaded the room")

// record is the stored form of a room.
type record struct {
	// Epoch is that of the last owner that has loaded the room. No earlier owner may save it.
	Epoch  uint64
	Points int
}

// room is a record in memory.
type room struct {
	name  string
	users int // the requests and jobs that keep the room in memory; game.mu guards it

	// lock guards the fields below. It is a channel, because waiting for a mutex would stop the virtual time of tests.
	lock      chan struct{}
	state     record // Its Epoch is 0 until it is loaded.
	isUnsaved bool
}

// game has the rooms of one node.
type game struct {
	ck      *clusterkit.ClusterKit
	records *replica.Table[record]

	mu    sync.Mutex
	rooms map[string]*room
	// jobs has an entry for each running job: the rooms that it has promised to save.
	jobs map[clusterkit.FencingToken]map[*room]bool
}

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	server := &http.Server{Addr: addr, Handler: newGame(ck).routes(), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

func newGame(ck *clusterkit.ClusterKit) *game {
	g := &game{
		ck: ck, records: replica.New[record](ck, "scores", replica.Options{}),
		rooms: make(map[string]*room), jobs: make(map[clusterkit.FencingToken]map[*room]bool),
	}
	workload.RunOnPrimary(ck, "save", g.keepSaving)
	return g
}

func (g *game) routes() http.Handler {
	roomOf := func(r *http.Request) string { return r.PathValue("room") }
	score := func(w http.ResponseWriter, r *http.Request) {
		points, err := g.addPoint(r.Context(), roomOf(r))
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError) // The point may still count.
			return
		}
		fmt.Fprintln(w, points)
	}
	mux := http.NewServeMux()
	mux.Handle("POST /rooms/{room}/points", workload.Route(g.ck, "rooms", roomOf, http.HandlerFunc(score)))
	return mux
}

// addPoint runs on the room's owner, and returns the new total. A WebSocket would call it for each message.
func (g *game) addPoint(ctx context.Context, name string) (int, error) {
	r := g.open(name)
	defer g.close(r)
	// Unlike Token, Read waits out the short gap of a split or an election.
	var token clusterkit.FencingToken
	err := g.ck.Read(ctx, name, func(p *clusterkit.Partition) error {
		token = clusterkit.FencingToken{PartitionID: p.ID, Partition: p.Index, Epoch: p.Epoch}
		return nil
	})
	if err != nil {
		return 0, err
	}
	if r.state.Epoch != token.Epoch { // Another node may have owned the room in between.
		if err := g.load(ctx, r, token.Epoch); err != nil {
			return 0, err
		}
	}
	r.state.Points++
	r.isUnsaved = true
	if !g.saveLater(token, r) {
		err = g.save(ctx, r)
	}
	return r.state.Points, err
}

// saveLater leaves an open room to the job of the token. It returns false if that job does not run.
func (g *game) saveLater(token clusterkit.FencingToken, r *room) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	promised, isRunning := g.jobs[token]
	if isRunning && !promised[r] {
		promised[r] = true
		r.users++
	}
	return isRunning
}

// keepSaving is the job of one partition. A planned move cancels it, and waits until it has returned.
func (g *game) keepSaving(ctx context.Context, _ int, token clusterkit.FencingToken) error {
	promised := make(map[*room]bool)
	g.mu.Lock()
	g.jobs[token] = promised
	g.mu.Unlock()

	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case <-time.After(saveInterval):
			if err := g.saveAll(ctx, promised); err != nil && ctx.Err() == nil {
				log.Printf("saving %s failed; retrying: %v", token.PartitionID, err)
			}
		}
	}

	// The order matters. From here on each request saves before it replies, so the last pass misses no point.
	g.mu.Lock()
	delete(g.jobs, token)
	g.mu.Unlock()
	err := g.saveAll(context.WithoutCancel(ctx), promised)
	for r := range promised {
		g.unload(r, promised)
	}
	return err
}

// saveAll saves the rooms of a job, and unloads those that have not changed since its previous pass.
func (g *game) saveAll(ctx context.Context, promised map[*room]bool) error {
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	g.mu.Lock()
	rooms := slices.Collect(maps.Keys(promised))
	g.mu.Unlock()
	var saves errgroup.Group
	saves.SetLimit(concurrentSaves)
	for _, r := range rooms {
		saves.Go(func() error {
			defer g.close(g.open(r.name))
			if !r.isUnsaved {
				g.unload(r, promised)
			}
			return g.save(ctx, r)
		})
	}
	return saves.Wait()
}

// load reads an open room, and stores the epoch so that no earlier owner can save over it.
func (g *game) load(ctx context.Context, r *room, epoch uint64) error {
	// A split raises the epoch, but the room stays on this node. Its unsaved points are then still valid.
	if err := g.save(ctx, r); err != nil && !errors.Is(err, errTakenOver) {
		return err
	}
	loaded, err := g.records.Update(ctx, r.name, func(stored *record, _ *replica.KeyState) error {
		if stored.Epoch > epoch {
			return errTakenOver
		}
		stored.Epoch = epoch
		return nil
	})
	if err == nil {
		r.state, r.isUnsaved = loaded, false
	}
	return err
}

// save stores the changes of an open room, unless another owner has loaded it since.
func (g *game) save(ctx context.Context, r *room) error {
	if !r.isUnsaved {
		return nil
	}
	_, err := g.records.Update(ctx, r.name, func(stored *record, _ *replica.KeyState) error {
		if stored.Epoch != r.state.Epoch {
			return errTakenOver
		}
		*stored = r.state
		return nil
	})
	r.isUnsaved = err != nil
	return err
}

// open returns a locked room. The caller must close it.
func (g *game) open(name string) *room {
	g.mu.Lock()
	r := g.rooms[name]
	if r == nil {
		r = &room{name: name, lock: make(chan struct{}, 1)}
		g.rooms[name] = r
	}
	r.users++
	g.mu.Unlock()
	r.lock <- struct{}{}
	return r
}

func (g *game) close(r *room) {
	<-r.lock
	g.unload(r, nil)
}

// unload ends the use of a room by a job, or by a request if promised is nil. The last user frees the room.
func (g *game) unload(r *room, promised map[*room]bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(promised, r)
	r.users--
	if r.users == 0 {
		delete(g.rooms, r.name)
	}
}
