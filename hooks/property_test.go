package hooks_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/hooks"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	public "github.com/skshohagmiah/clusterkit/topology"
)

// TestDispatcher_RandomHistories runs one node's dispatcher against random topology histories. Hooks
// fail, panic and stall, acknowledgements are lost, and the node restarts. Every call must satisfy the
// guarantees in the package documentation. One minute after the last fault, every partition's newest
// assignment must have been delivered.
func TestDispatcher_RandomHistories(t *testing.T) {
	t.Parallel()
	histories := 300
	if testing.Short() {
		histories = 50
	}
	errorStates := 0
	defer func() {
		if errorStates == 0 {
			t.Error("no history abandoned a copy")
		}
	}()
	for seed := range histories {
		if t.Failed() {
			return
		}
		bubble.Test(t, func(t *testing.T) {
			h := newHistory(t, uint64(seed))
			h.runSteps(60)
			h.checkConvergence()
			errorStates += h.errorStates
			if t.Failed() {
				t.Logf("seed %d\n%s", seed, strings.Join(h.log, "\n"))
			}
		})
	}
}

// FuzzDispatcher runs the checks of TestDispatcher_RandomHistories with seeds from the fuzzer.
func FuzzDispatcher(f *testing.F) {
	f.Add(uint64(1))
	f.Fuzz(func(t *testing.T, seed uint64) {
		bubble.Test(t, func(t *testing.T) {
			h := newHistory(t, seed)
			h.runSteps(60)
			h.checkConvergence()
			if t.Failed() {
				t.Logf("%s", strings.Join(h.log, "\n"))
			}
		})
	})
}

// self is the node whose dispatcher is under test.
const self = "a"

// oneStart is the amount that each start of a node adds to its incarnation.
const oneStart = 1 << 32

// history is one random run. It implements hooks.Source and hooks.Acker, and records the calls that
// the hooks of node self receive.
type history struct {
	t   *testing.T
	rng *rand.Rand

	mu           sync.Mutex
	topo         *topology.Topology
	versions     map[uint64]*topology.Topology
	index        uint64
	changed      chan struct{}
	injectFaults bool
	inHook       map[int]bool                  // by partition: a call is running
	lastVersion  map[int]uint64                // by partition: Version of the last call
	lastEpoch    map[int]uint64                // by partition: Epoch of the last call
	attempted    map[int]bool                  // by partition: the hook received a role, even if it failed
	lastSuccess  map[int]hooks.Transition      // by partition: the last call that succeeded
	notified     map[string]map[string]*string // by partition ID and target: the source passed to the ChangeFunc
	log          []string

	stop        func()
	errorStates int // how often self's replica was observed in the error state
}

func newHistory(t *testing.T, seed uint64) *history {
	h := &history{
		t: t, rng: rand.New(rand.NewPCG(seed, 11)), topo: &topology.Topology{},
		versions: map[uint64]*topology.Topology{}, injectFaults: true,
		inHook: map[int]bool{}, lastVersion: map[int]uint64{}, lastEpoch: map[int]uint64{}, attempted: map[int]bool{},
		lastSuccess: map[int]hooks.Transition{},
		notified:    map[string]map[string]*string{},
	}
	h.commit(fsm.Bootstrap{ClusterID: "c", Hash: "xxhash64", Config: topology.Config{
		ClusterName: "c", PartitionCount: 1 + h.rng.IntN(6), ReplicationFactor: 1 + h.rng.IntN(3),
	}})
	for _, id := range []string{self, "b", "c", "d"} {
		h.register(id, oneStart)
	}
	h.start()
	return h
}

func (h *history) Topology() *topology.Topology {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.topo
}

func (h *history) Subscribe() (<-chan struct{}, func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.changed = make(chan struct{}, 1)
	return h.changed, func() {}
}

func (h *history) Ack(_ context.Context, a fsm.Ack) error {
	switch h.random(4) {
	case 0:
		return errors.New("no leader")
	case 1:
		h.commit(a)
		return errors.New("unknown outcome")
	case 2:
		return nil // accepted, but never committed
	}
	h.commit(a)
	return nil
}

// random returns a number in [0, n). Once fault injection has stopped, it returns -1.
func (h *history) random(n int) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.injectFaults {
		return -1
	}
	return h.rng.IntN(n)
}

func (h *history) commit(c fsm.Command) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.index++
	next, out := fsm.Apply(h.topo, h.index, fsm.Entry{Commands: []fsm.Command{c}})
	if !out[0].Changed() {
		return
	}
	h.topo, h.versions[next.Version] = next, next
	h.log = append(h.log, fmt.Sprintf("%d %T%+v", h.index, c, c))
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

func (h *history) register(id string, incarnation uint64) {
	h.commit(fsm.RegisterNode{Node: topology.Node{ID: id, UUID: "u-" + id, Incarnation: incarnation}})
}

// start starts a dispatcher for self's registered incarnation.
func (h *history) start() {
	d := hooks.New(hooks.Config{
		NodeID: self, UUID: "u-" + self, Incarnation: h.Topology().Node(self).Incarnation, Source: h, Acker: h,
		Parallel: 1 + h.random(4),
		Logger:   slog.New(slog.DiscardHandler),
	})
	d.OnTransition(h.onTransition)
	d.OnPartitionChange(h.onPartitionChange)
	stop := startDispatcher(h.t, d)
	h.stop = func() {
		d.Abort() // A history ends each process with a crash.
		stop()
	}
}

// onTransition checks each call against the dispatcher's guarantees, and then injects a random fault.
func (h *history) onTransition(ctx context.Context, tr hooks.Transition) error {
	h.mu.Lock()
	t := h.versions[tr.Version]
	p := tr.Partition
	h.log = append(h.log, fmt.Sprintf("  call %d %s→%s version %d session %d #%d",
		p, tr.Before, tr.After, tr.Version, tr.Session, tr.Attempt))
	switch {
	case t == nil:
		h.t.Errorf("%s: received version %d, which was never committed", tr.PartitionID, tr.Version)
	case tr.After == topology.RoleRevoked && tr.Primary == nil: // A former primary waits for its next role.
	case t.Assignment(t.Node(self), t.Partitions[p]).Role != tr.After:
		h.t.Errorf("%s: received role %s, but version %d assigns %s",
			tr.PartitionID, tr.After, tr.Version, t.Assignment(t.Node(self), t.Partitions[p]).Role)
	}
	if h.inHook[p] {
		h.t.Errorf("%s: two concurrent calls", tr.PartitionID)
	}
	if tr.Version < h.lastVersion[p] || tr.Epoch < h.lastEpoch[p] {
		h.t.Errorf("%s: version %d and epoch %d after %d and %d",
			tr.PartitionID, tr.Version, tr.Epoch, h.lastVersion[p], h.lastEpoch[p])
	}
	h.inHook[p] = true
	h.lastVersion[p] = tr.Version
	h.lastEpoch[p] = tr.Epoch
	if tr.After != topology.RoleNone {
		h.attempted[p] = true
	}
	h.mu.Unlock()

	fault := h.random(6) // 0 fails, 1 panics, 4 and 5 stall, and any other value succeeds
	if fault >= 4 {
		select {
		case <-ctx.Done():
		case <-time.After(time.Duration(fault) * 300 * time.Millisecond):
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.inHook[p] = false
	switch fault {
	case 0:
		return errors.New("injected failure")
	case 1:
		panic("a bug")
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	h.lastSuccess[p] = tr
	return nil
}

func (h *history) onPartitionChange(id string, from, to *public.Node) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if to == nil {
		h.t.Errorf("%s: a copy without a target", id)
		return
	}
	if h.notified[id] == nil {
		h.notified[id] = map[string]*string{}
	}
	var sourceID *string
	if from != nil {
		sourceID = &from.ID
	}
	h.notified[id][to.ID] = sourceID
}

// runSteps makes random changes with random pauses between them.
func (h *history) runSteps(steps int) {
	for range steps {
		h.randomStep()
		if pause := h.random(4); pause > 0 {
			time.Sleep(time.Duration(pause*pause) * 100 * time.Millisecond)
		}
		for _, p := range h.Topology().Partitions {
			if r := p.Replica(self); r != nil && r.State == topology.ReplicaOut {
				h.errorStates++
			}
		}
	}
}

func (h *history) randomStep() {
	t := h.Topology()
	p := t.Partitions[h.random(len(t.Partitions))]
	node := []string{self, self, "b", "c", "d"}[h.random(5)]
	switch h.random(11) {
	case 10:
		h.commit(fsm.ResetReplica{Partition: p.Index, Node: self})
	case 0, 1:
		ids := []string{node}
		for _, id := range []string{self, "b", "c"} {
			if id != node && len(ids) < t.Config.ReplicationFactor && t.Active(id) {
				ids = append(ids, id)
			}
		}
		h.commit(fsm.Place{Partition: p.Index, Replicas: ids})
	case 2, 3:
		from := ""
		if len(p.Replicas) > 0 {
			from = p.Replicas[h.random(len(p.Replicas))].Node
		}
		h.commit(fsm.MoveStart{
			Partition: p.Index, Version: p.Version, From: from, To: node, Reason: topology.ReasonBalance,
		})
	case 4:
		h.commit(fsm.MoveStart{
			Partition: p.Index, Version: p.Version, From: p.Primary, To: node, RoleOnly: true,
			Reason: topology.ReasonBalance,
		})
	case 5, 6:
		if p.Move != nil {
			h.commit(fsm.MoveSettle{Partition: p.Index, Session: p.Move.Session})
			h.commit(fsm.MoveAbort{Partition: p.Index, Session: p.Move.Session})
		}
	case 7:
		for _, r := range p.Replicas {
			if r.Node != self {
				h.commit(fsm.Ack{
					Partition: p.Index, Node: r.Node, Incarnation: t.Node(r.Node).Incarnation, Session: r.Session,
					Step: fsm.AckCopied,
				})
			}
		}
	case 8:
		h.failAndRecover(node)
	case 9:
		if node == self && h.random(2) == 0 {
			h.restart()
		}
	}
}

// failAndRecover marks a node down and registers it again after a pause. Other nodes restart. Node
// self keeps its incarnation and its dispatcher, as in a network partition.
func (h *history) failAndRecover(node string) {
	n := h.Topology().Node(node)
	h.commit(fsm.FailNode{Node: node, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownCrash})
	time.Sleep(time.Duration(h.random(10)) * 100 * time.Millisecond)
	if node != self {
		h.register(node, n.Incarnation+oneStart)
		return
	}
	h.register(node, n.Incarnation)
}

// restart stops self's dispatcher and starts its next incarnation. In between, self may lose a
// replica.
func (h *history) restart() {
	n := h.Topology().Node(self)
	h.stop()
	h.mu.Lock()
	for p, running := range h.inHook {
		if running {
			h.t.Errorf("partition %d: a hook is running after Run returned", p)
		}
	}
	h.log = append(h.log, "  restart")
	h.mu.Unlock()
	h.commit(fsm.FailNode{Node: self, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownCrash})
	if h.random(2) == 0 {
		t := h.Topology()
		p := t.Partitions[h.random(len(t.Partitions))]
		if p.Replica(self) != nil {
			h.commit(fsm.MoveStart{
				Partition: p.Index, Version: p.Version, From: self, Reason: topology.ReasonHeal,
			})
		}
	}
	h.register(self, n.Incarnation+oneStart)
	h.start()
}

// checkConvergence stops injecting faults, waits a minute, and checks that every partition's newest
// assignment was delivered and acknowledged.
func (h *history) checkConvergence() {
	h.mu.Lock()
	h.injectFaults = false
	h.mu.Unlock()
	time.Sleep(time.Minute)
	h.stop()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.topo.Partitions {
		assignment := h.topo.Assignment(h.topo.Node(self), p)
		lastSuccess, succeeded := h.lastSuccess[p.Index]
		switch {
		case !succeeded && (assignment.Role != topology.RoleNone || h.attempted[p.Index]):
			h.t.Errorf("%s: the role is %s, but no call succeeded", p.ID, assignment.Role)
		case succeeded && (lastSuccess.After != assignment.Role || lastSuccess.Session != assignment.Session ||
			(assignment.Epoch != 0 && lastSuccess.Epoch != assignment.Epoch)):
			h.t.Errorf("%s: last delivered %s session %d epoch %d, want %+v",
				p.ID, lastSuccess.After, lastSuccess.Session, lastSuccess.Epoch, assignment)
		case (assignment.Role == topology.RoleLearner && p.Primary != "") || assignment.Role == topology.RoleRevoked:
			h.t.Errorf("%s: still %s: the acknowledgement was lost", p.ID, assignment.Role)
		}
		for _, r := range p.Replicas {
			if _, ok := h.notified[p.ID][r.Node]; r.State == topology.ReplicaLearner && !ok {
				h.t.Errorf("%s: the ChangeFunc was not called for the copy to %s", p.ID, r.Node)
			}
		}
	}
}
