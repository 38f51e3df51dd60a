package raftstore

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/simnet"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

var (
	firstSeed = flag.Uint64("first", 1, "the first seed of TestRaftHistories")
	seedCount = flag.Uint64("seeds", 6, "how many seeds TestRaftHistories runs")
	showLogs  = flag.Bool("logs", false, "print the logs of the nodes in TestRaftHistories")
)

const (
	// A history has several rounds of faults. The cluster must recover after each, before a later fault can help it.
	roundsPerHistory = 3
	faultsPerRound   = 40
	// recoveryTimeout covers the latest message, Raft's longest backoff, and several of its election timeouts.
	recoveryTimeout = time.Minute
)

// TestRaftHistories runs hashicorp/raft with our transport, disk, feed, elections and leases under random faults. Odd
// seeds have three voters and even seeds five, and two more nodes can get a vote. It checks that:
//
//   - A term has one leader, and a stored vote names a candidate of its term.
//   - A committed entry never changes.
//   - Equal indexes give equal topologies, and no node's topology goes back.
//   - Two leases never cover one partition.
//   - Every running node catches up once the faults end, even while one stays down.
//
// The seed determines the choice of faults, but not the order of goroutines or Raft's random timeouts, so a failure may
// take many runs to recur:
//
//	go test ./raftstore -run TestRaftHistories -failfast -count 100 -args -first 42 -seeds 1 -logs
func TestRaftHistories(t *testing.T) {
	t.Parallel()
	var started atomic.Uint64
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) { // Unlike parallel subtests, these stop at the first failure with -failfast.
		workers.Go(func() {
			for n := started.Add(1); n <= *seedCount; n = started.Add(1) {
				seed := *firstSeed + n - 1
				t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
					bubble.Test(t, func(t *testing.T) { newHistory(t, seed).play() })
				})
			}
		})
	}
	workers.Wait()
}

// history is one run of a cluster under faults.
type history struct {
	t        *testing.T
	ctx      context.Context
	began    time.Time
	random   *lockedRandom // chooses the faults
	noise    *lockedRandom // chooses the delays of single messages and writes, whose number varies between runs
	voters   int           // The configuration has this many voters, or one more.
	tune     tuning
	machines []*machine
	relay    *relay
	leaseNet *simnet.Network
	checks   *checks
	writes   atomic.Uint64  // counts the values
	actions  sync.WaitGroup // the faults that run in the background

	// Only the test's goroutine uses these.
	lastVictim  *machine
	lastProcess map[*machine]*process

	mu           sync.Mutex
	disturbances []disturbance
	events       []string
}

func newHistory(t *testing.T, seed uint64) *history {
	ctx, cancel := context.WithCancel(context.Background())
	h := &history{
		t: t, ctx: ctx, began: time.Now(), random: newLockedRandom(seed, 0), noise: newLockedRandom(seed, 1),
		voters: 5 - 2*int(seed%2), leaseNet: simnet.New(seed), lastProcess: make(map[*machine]*process),
	}
	// Only the faults take snapshots. With few trailing entries, a node that lags needs one.
	h.tune = tuning{
		snapshotThreshold: 1 << 20, snapshotInterval: time.Hour,
		trailingLogs: []uint64{0, 1, 4, defaultTrailingLogs}[h.random.intN(4)],
	}
	h.checks = newChecks(func(violation string) {
		h.note("violation")
		t.Error(violation)
	})
	h.relay = &relay{ctx: ctx, net: newMemNet(), fateOf: h.fateOf, observe: h.checks.checkRequest}
	dir := t.TempDir()
	for i := range h.voters + 2 {
		m := &machine{name: fmt.Sprint("node-", i+1), ip: fmt.Sprint("10.0.0.", i+1)}
		m.dir = filepath.Join(dir, m.name)
		m.raftAddr.Store(new(m.ip + ":7000"))
		id, err := ReadIdentity(m.dir, m.name)
		if err != nil {
			t.Fatal(err)
		}
		m.uuid = id.UUID()
		if err := errors.Join(id.BeginRun(), id.Close()); err != nil {
			t.Fatal(err)
		}
		h.machines = append(h.machines, m)
	}
	h.lastVictim = h.machines[0]
	t.Cleanup(func() {
		if t.Failed() {
			h.mu.Lock()
			events := strings.Join(h.events, "\n")
			h.mu.Unlock()
			t.Logf("%d trailing entries\n%s\n%s", h.tune.trailingLogs, events, h.describe())
		}
		cancel()
		for _, p := range h.lastProcess {
			<-p.ended
		}
		h.actions.Wait()
		h.relay.tasks.Wait()
	})
	return h
}

func (h *history) play() {
	h.formCluster()
	for round := 0; round < roundsPerHistory && !h.t.Failed(); round++ {
		choices := h.pickFaults()
		for range faultsPerRound {
			h.injectFault(choices)
			longestPause := []time.Duration{10 * time.Millisecond, 600 * time.Millisecond}[h.random.intN(2)]
			time.Sleep(h.random.duration(longestPause))
			h.endDisturbances(time.Now())
			h.restart(30)
		}
		h.endFaults()
		// Each configuration has at least three voters, so the others must manage without any one machine.
		if leader := h.leader(); leader != nil && h.random.intN(2) == 0 {
			h.kill(leader)
			h.awaitRecovery()
			h.restart(100)
		}
		h.awaitRecovery()
	}
}

// formCluster starts all machines, gives the first ones a vote, and places a partition on each.
func (h *history) formCluster() {
	for _, m := range h.machines {
		h.start(m)
	}
	first := h.machines[0].running.Load()
	bootstrap := bootstrapCommand
	bootstrap.Config.PartitionCount = len(h.machines)
	if err := first.store.Bootstrap(h.ctx, bootstrap); err != nil {
		h.t.Fatal(err)
	}
	h.awaitRecovery()
	var places []fsm.Command
	for i, m := range h.machines {
		place := fsm.Place{Partition: i}
		for k := range bootstrap.Config.ReplicationFactor {
			place.Replicas = append(place.Replicas, h.machines[(i+k)%len(h.machines)].name)
		}
		places = append(places, place)
		if i > 0 && i < h.voters {
			promotion := VoterChange{Action: Promote, UUID: m.uuid, Address: *m.raftAddr.Load()}
			if err := first.store.changeVoters(h.ctx, promotion, 0); err != nil {
				h.t.Fatal(err)
			}
		}
	}
	result, err := first.store.Commit(h.ctx, fsm.Entry{Commands: places})
	if err := errors.Join(err, result.Err()); err != nil {
		h.t.Fatal(err)
	}
	h.awaitRecovery()
}

// endFaults heals the network and the disks, and starts all machines. Late messages are still on their way.
func (h *history) endFaults() {
	h.note("the faults end")
	h.endDisturbances(time.Now().Add(time.Hour))
	for _, p := range h.lastProcess {
		p.disk.fatalWrite.Store(0)
		p.disk.stall.Store(0)
		if p.ctx.Err() != nil {
			<-p.ended
		}
	}
	h.restart(100)
}

// awaitRecovery waits until a leader commits an entry, and every running node has applied it and holds a lease.
func (h *history) awaitRecovery() {
	ctx, cancel := context.WithTimeout(h.ctx, recoveryTimeout)
	defer cancel()
	poll := func(failure string, done func() bool) {
		for !done() {
			if ctx.Err() != nil {
				h.t.Fatalf("%s %v after the faults", failure, recoveryTimeout)
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
	var index uint64
	poll("no leader commits", func() bool {
		if leader := h.leader(); leader != nil {
			index, _ = leader.write(ctx) // A late message can still depose it.
		}
		return index != 0
	})
	for _, p := range h.processes() {
		poll(p.name+" has not caught up", func() bool { return p.store.Topology().Version >= index })
		h.checks.checkLog(p, 0)
	}
	for _, p := range h.processes() {
		poll(p.name+" has no lease", func() bool { return p.leases.Valid(p.registrationIn(p.store.Topology())) })
	}
	h.note("all have entry %d", index)
}

// processes returns the running processes.
func (h *history) processes() (running []*process) {
	for _, m := range h.machines {
		if p := m.running.Load(); p != nil {
			running = append(running, p)
		}
	}
	return running
}

// leader returns the process that believes to lead the latest term, or nil.
func (h *history) leader() (latest *process) {
	for _, p := range h.processes() {
		if p.store.raft.State() == raft.Leader && (latest == nil || p.store.Term() > latest.store.Term()) {
			latest = p
		}
	}
	return latest
}

func (h *history) machineOf(uuid string) *machine {
	return h.machines[slices.IndexFunc(h.machines, func(m *machine) bool { return m.uuid == uuid })]
}

func (h *history) diskLatency() time.Duration { return h.noise.duration(2 * time.Millisecond) }

// note records an event for the report of a failure.
func (h *history) note(format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, time.Now().Format("04:05.000 ")+fmt.Sprintf(format, args...))
}

func (h *history) logger(m *machine) *slog.Logger {
	if !*showLogs {
		return nil
	}
	handler := slog.NewTextHandler(h.t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug})
	return slog.New(handler).With("node", m.name)
}

// lockedRandom is a seeded source that is safe for concurrent use.
type lockedRandom struct {
	mu     sync.Mutex
	source *rand.Rand
}

func newLockedRandom(seed, stream uint64) *lockedRandom {
	return &lockedRandom{source: rand.New(rand.NewPCG(seed, stream))}
}

func (r *lockedRandom) intN(n int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.source.IntN(n)
}

// duration returns a whole number of microseconds below limit.
func (r *lockedRandom) duration(limit time.Duration) time.Duration {
	return time.Duration(r.intN(int(limit.Microseconds()))) * time.Microsecond
}
