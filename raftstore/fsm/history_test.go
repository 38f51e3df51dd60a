package fsm

import (
	"bytes"
	"fmt"
	"math/big"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/topologytest"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// chooser returns a random number in [0, n). It is backed either by rapid, which can shrink a failure, or by a seeded
// generator, which is faster.
type chooser func(n int) int

// This test runs thousands of random histories. A failure prints the seed and the history.
func TestApply_SeededRandomHistories(t *testing.T) {
	t.Parallel()
	histories, withSplit, withLagging := 10_000, 0, 0
	if bubble.RaceEnabled || testing.Short() { // `make test-long` runs the full number
		histories = 1_000
	}
	for seed := range histories {
		rng := rand.New(rand.NewPCG(uint64(seed), 7))
		h := newHistory(rng.IntN)
		h.checkCodec = seed%16 == 0
		if err := h.run(30); err != nil {
			t.Fatalf("seed %d: %v\n%s", seed, err, h)
		}
		if h.topo.SplitAt > 0 {
			withSplit++
		}
		if h.topo.HasLaggingReplica() {
			withLagging++
		}
	}
	if withLagging < histories/100 {
		t.Errorf("%d of %d histories end with a lagging replica, want at least 1%%", withLagging, histories)
	}
	if withSplit < histories/100 {
		t.Errorf("got a split in %d of %d histories, want at least 1%%", withSplit, histories)
	}
}

func TestApply_RapidRandomHistories(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		h := newHistory(func(n int) int { return rapid.IntRange(0, n-1).Draw(t, "choice") })
		h.checkCodec = true
		if err := h.run(20); err != nil {
			t.Fatalf("%v\n%s", err, h)
		}
	})
}

// history applies a random sequence of entries to a topology, and checks the guarantees of Apply after each one.
type history struct {
	pick       chooser
	checkCodec bool
	topo       *topology.Topology
	index      uint64
	log        []string
	// epochOwners records the primary process of each (partition, epoch) pair.
	epochOwners map[[2]uint64]string
	snapshot    []byte // encoding of topo
	jobs        jobModel
}

func newHistory(pick chooser) *history {
	return &history{pick: pick, topo: &topology.Topology{}, epochOwners: map[[2]uint64]string{}}
}

func (h *history) String() string { return strings.Join(h.log, "\n") + "\n" + formatTopology(h.topo) }

func (h *history) run(steps int) error {
	var err error
	if h.snapshot, err = EncodeSnapshot(h.topo); err != nil {
		return err
	}
	clusterVersion := version.FirstCluster + h.pick(2)
	config := topology.Config{ClusterName: "test", PartitionCount: 1 + h.pick(8), ReplicationFactor: 1 + h.pick(4)}
	first := []Command{Bootstrap{ClusterID: "c", Hash: "xxhash64", ClusterVersion: clusterVersion, Config: config}}
	hooks, usesWrite := []topology.HookSet{topology.HookTransition, 0, 0}, h.pick(3) == 0
	if usesWrite {
		hooks = hooks[:1]
	}
	for i := range 1 + h.pick(7) {
		first = append(first, RegisterNode{
			Node: topology.Node{
				ID: nodeName(i), UUID: nodeName(i) + "-0", Incarnation: 1, Weight: 1 + h.pick(3),
				ReportsPositions: h.pick(3) != 0, RideThrough: time.Second,
				Hooks: hooks[h.pick(len(hooks))], StoreUsesWrite: usesWrite,
				MinClusterVersion: clusterVersion, MaxClusterVersion: clusterVersion,
			},
		})
	}
	if err := h.applyAndCheck(Entry{ID: "first", Commands: first}); err != nil {
		return err
	}
	for range steps {
		h.index += uint64(h.pick(2)) // Raft uses some indexes for its own entries.
		e := Entry{Commands: []Command{h.randomCommand()}}
		for h.pick(4) == 0 {
			e.Commands = append(e.Commands, h.randomCommand())
		}
		if len(e.Commands) > 1 || h.pick(2) == 0 {
			e.ID = fmt.Sprintf("entry-%d", h.index+1)
		}
		if err := h.applyAndCheck(e); err != nil {
			return err
		}
	}
	return nil
}

func nodeName(i int) string { return string(rune('a' + i)) }

// randomCommand returns a command that is often valid for the current topology, and sometimes stale or invalid.
func (h *history) randomCommand() Command {
	t := h.topo
	p := t.Partitions[h.pick(len(t.Partitions))]
	node := nodeName(h.pick(8))
	moveSession := uint64(h.pick(int(h.index) + 2))
	if p.Move != nil && h.pick(5) != 0 {
		moveSession = p.Move.Session
	}
	if t.Splitting != nil && h.pick(4) != 0 {
		for _, p := range t.Partitions {
			if p.Move.Stage != topology.StageDrained {
				return h.randomAck(p, p.Primary, p.Move.Session, AckRevoked)
			}
		}
	}
	if len(t.Stragglers) > 0 && h.pick(16) == 0 {
		s := t.Stragglers[h.pick(len(t.Stragglers))]
		return EndStraggler{Node: s.Node, Registration: s.Registration}
	}
	if h.pick(4) == 0 {
		return h.randomAdminCommand(p, node)
	}
	if h.pick(8) == 0 && len(p.Replicas) > 0 {
		return h.randomEviction(p)
	}
	switch h.pick(16) {
	case 0, 1:
		if h.pick(3) == 0 {
			return h.randomPositionReport(node)
		}
		if h.pick(4) == 0 {
			return h.randomRebuild(node)
		}
		if h.pick(4) == 0 {
			return h.randomDataLoss(node)
		}
		return h.randomRegistration(node)
	case 2, 3:
		n := t.Node(node)
		if n == nil {
			return FailNode{Node: node, Incarnation: 1}
		}
		c := FailNode{Node: node, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownCrash}
		if h.pick(6) == 0 {
			c.Incarnation--
		}
		if h.pick(2) == 0 {
			return h.randomFailNodes(c)
		}
		return c
	case 4, 5:
		var ids []string
		for range 1 + h.pick(t.Config.ReplicationFactor) {
			if id := nodeName(h.pick(7)); !slices.Contains(ids, id) || h.pick(9) == 0 {
				ids = append(ids, id)
			}
		}
		// One time in 20, use the preceding partition index, which may be out of range.
		return Place{Partition: p.Index - h.pick(20)/19, Replicas: ids}
	case 6, 7, 8:
		return h.randomMoveStart(p, node)
	case 9:
		return MoveSettle{Partition: p.Index, Session: moveSession}
	case 10:
		return MoveAbort{Partition: p.Index, Session: moveSession}
	case 11:
		if p.Move != nil {
			node = p.Move.From
		}
		if p.Move.IsReleasing() && h.pick(4) != 0 {
			return h.randomAck(p, node, moveSession, AckReleased)
		}
		return h.randomAck(p, node, moveSession, AckRevoked)
	}
	// Usually acknowledge a learner. Sometimes use an arbitrary node, or a stale session.
	session := moveSession
	for _, r := range p.Replicas {
		if r.State == topology.ReplicaLearner && h.pick(3) != 0 {
			node, session = r.Node, r.Session
		}
	}
	if h.pick(8) == 0 {
		session--
	}
	if h.pick(5) == 0 {
		return h.randomAck(p, node, session, []AckStep{AckFailed, AckPostponed}[h.pick(2)])
	}
	if h.pick(5) == 0 {
		return h.randomAck(p, node, session, AckHookReturned)
	}
	return h.randomAck(p, node, session, AckCopied)
}

// randomEviction returns the eviction of a replica, or the return of one that is lagging. Its session is sometimes
// that from before the last eviction.
func (h *history) randomEviction(p *topology.Partition) Command {
	r := p.Replicas[h.pick(len(p.Replicas))]
	session := r.LogSession()
	if h.pick(6) == 0 {
		session = r.Session
	}
	if r.State == topology.ReplicaLagging && h.pick(2) == 0 {
		return MarkReplica{Partition: p.Index, Epoch: p.Epoch, Node: r.Node, Session: session, InSync: true}
	}
	return MarkLagging{Partition: p.Index, Epoch: p.Epoch, Node: r.Node, LogSession: session, Transient: h.pick(2) == 0}
}

// randomFailNodes returns a simultaneous failure of first and a random subset of the nodes.
func (h *history) randomFailNodes(first FailNode) Command {
	c := FailNodes{Nodes: []FailNode{first}}
	for _, n := range h.topo.Nodes {
		if h.pick(2) == 0 {
			c.Nodes = append(c.Nodes, FailNode{
				Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownSilence,
			})
		}
	}
	return c
}

// randomAdminCommand returns a random command that is not part of registration, failure detection or a move.
func (h *history) randomAdminCommand(p *topology.Partition, node string) Command {
	coinFlip := h.pick(2) == 0
	switch h.pick(19) {
	case 17, 18:
		if n := h.topo.Node(node); n != nil {
			impairment := []topology.Impairment{topology.ImpairmentStoreDown, topology.ImpairmentNone}[h.pick(2)]
			return ReportImpairment{Node: node, Incarnation: n.Incarnation, Impairment: impairment}
		}
	case 0, 1, 2:
		return SetIntent{
			Node: node, Intent: []topology.NodeIntent{
				topology.IntentNone, topology.IntentCordon, topology.IntentDrain, topology.IntentLeave,
			}[h.pick(4)],
		}
	case 3:
		return SetWeight{Node: node, Weight: h.pick(4)}
	case 4:
		return ExpectRestart{Node: node, TTL: time.Duration(h.pick(2)) * time.Minute}
	case 5, 6:
		return RemoveNode{Node: node, Force: coinFlip}
	case 7:
		reasons := []topology.SuspensionReason{topology.SuspendedFlapping, topology.SuspendedLagging}
		return suspendIf(coinFlip, h.topo, node, reasons[p.Index%len(reasons)])
	case 8:
		if coinFlip {
			return PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator, TTL: time.Duration(h.pick(2))}}
		}
		return ResumeMoves{}
	case 9:
		if h.topo.Rebalance == nil {
			return EndRebalance{}
		}
		return EndRebalance{Session: h.topo.Rebalance.Session}
	case 10:
		for _, other := range h.topo.Partitions {
			if other.Primary == "" && coinFlip {
				p = other
			}
		}
		if h.pick(2) == 0 {
			node = ""
		}
		return PromoteReplica{Partition: p.Index, Node: node}
	case 11:
		if coinFlip {
			return PutData{Key: node, Value: []byte{byte(h.pick(4))}}
		}
		return DeleteData{Key: node}
	case 12:
		return Configure{topology.Settings{ReplicationFactor: h.pick(5), MaxVoters: 1 + h.pick(3)}}
	case 13, 14:
		return h.randomSplit()
	}
	c := MarkReplica{Partition: p.Index, Epoch: p.Epoch, Node: node, InSync: coinFlip}
	for _, r := range p.Replicas {
		if r.State == topology.ReplicaOut {
			return ResetReplica{Partition: p.Index, Node: r.Node}
		}
		if r.Node != p.Primary && h.pick(2) == 0 {
			c.Node, c.Session = r.Node, r.Session
		}
	}
	return c
}

// randomSplit returns a split that is usually valid. It keeps the number of partitions small.
func (h *history) randomSplit() Command {
	c := Split{Count: 2 * len(h.topo.Partitions), CapableNodes: map[string]uint64{}}
	if c.Count > 16 || h.pick(9) == 0 {
		c.Count = h.pick(20)
	}
	for _, n := range h.topo.Nodes {
		c.CapableNodes[n.ID] = n.Incarnation
		if h.pick(20) == 0 {
			delete(c.CapableNodes, n.ID)
		}
	}
	if len(c.CapableNodes) == 0 {
		c.CapableNodes = nil // An empty map decodes as nil.
	}
	return c
}

func (h *history) randomAck(p *topology.Partition, node string, session uint64, step AckStep) Ack {
	a := Ack{Partition: p.Index, Node: node, Session: session, Step: step}
	if n := h.topo.Node(node); n != nil {
		a.Incarnation = n.Incarnation - uint64(h.pick(10)/9) // stale one time in 10
	}
	return a
}

func (h *history) randomRegistration(id string) Command {
	n := topology.Node{ID: id, UUID: id + "-0", Incarnation: 1, Weight: 1 + h.pick(3)}
	if old := h.topo.Node(id); old != nil {
		n = *old
		n.Incarnation = uint64(max(1, int(n.Incarnation)+h.pick(3)-1))
		n.Storage = topology.StorageDurable
		if h.pick(6) == 0 {
			n.Storage = topology.StorageVolatile
		}
		n.ForwardOnly = n.Incarnation%5 == 3
		n.HasTables = h.pick(4) > 0 // no tables one time in 4
		switch h.pick(8) {
		case 0:
			n.UUID = fmt.Sprintf("%s-%d", id, h.index+1)
		case 1:
			n.Zone = fmt.Sprint("zone", h.pick(3))
		case 2:
			n.UUID = nodeName(h.pick(7)) + "-0"
		}
	}
	if h.pick(2) == 0 {
		n.Workloads = testWorkloads
	}
	n.RideThrough = time.Second
	n.MinClusterVersion, n.MaxClusterVersion = h.topo.ClusterVersion, h.topo.ClusterVersion
	n.ReportsPositions = h.pick(3) != 0
	return RegisterNode{Node: n}
}

func (h *history) randomPositionReport(id string) Command {
	c := ReportPositions{Node: id, Reports: map[int]PositionReport{}}
	if n := h.topo.Node(id); n != nil {
		c.Incarnation = n.Incarnation
	}
	for i, p := range h.topo.Partitions {
		if h.pick(3) == 0 {
			continue
		}
		last := topology.Position{Known: true, Epoch: uint64(h.pick(2)), Sequence: uint64(h.pick(3))}
		report := PositionReport{Epoch: p.Epoch, Last: last}
		if h.pick(2) == 0 {
			report.Committed = last
		}
		c.Reports[i] = report
	}
	return c
}

func (h *history) randomMoveStart(p *topology.Partition, to string) Command {
	c := MoveStart{Partition: p.Index, Version: p.Version, To: to, Reason: topology.ReasonHeal}
	if h.pick(3) == 0 {
		c.Reason = topology.ReasonManual
	}
	if len(p.Replicas) > 0 && h.pick(6) != 0 {
		c.From = p.Replicas[h.pick(len(p.Replicas))].Node
	}
	switch h.pick(6) {
	case 0:
		c.To = ""
	case 1, 2:
		c.RoleOnly, c.From = true, p.Primary
	case 3:
		c.Version -= uint64(h.pick(2))
	}
	return c
}

// applyAndCheck applies an entry and checks every guarantee of Apply.
func (h *history) applyAndCheck(e Entry) error {
	h.index++
	h.log = append(h.log, fmt.Sprintf("%d %s: %+v", h.index, e.ID, e.Commands))
	before, snapshotBefore := h.topo, h.snapshot
	after, outcomes := Apply(before, h.index, e)
	h.topo = after
	var err error
	if h.snapshot, err = EncodeSnapshot(after); err != nil {
		return err
	}
	if reencoded, _ := EncodeSnapshot(before); !bytes.Equal(reencoded, snapshotBefore) {
		return fmt.Errorf("applying the entry modified the input topology")
	}
	again, outcomesAgain := Apply(before, h.index, e)
	if b, _ := EncodeSnapshot(again); !bytes.Equal(b, h.snapshot) || !slices.Equal(outcomes, outcomesAgain) {
		return fmt.Errorf("applying the entry is not deterministic")
	}
	if err := Check(after); err != nil {
		return err
	}
	if err := topologytest.CheckStep(before, after); err != nil {
		return err
	}
	if err := h.jobs.step(before, after, e); err != nil {
		return err
	}
	if err := h.checkRetryIsNoOp(e); err != nil {
		return err
	}
	if err := h.checkCommandsIndividually(before, e, outcomes); err != nil {
		return err
	}
	if got, want := topology.Diff(before, after), naiveDiff(before, after); !reflect.DeepEqual(got, want) {
		return fmt.Errorf("diff: got %v, want %v", got, want)
	}
	if h.checkCodec {
		return h.checkRoundTrip(e)
	}
	return nil
}

// checkRetryIsNoOp applies the entry again, like a caller that did not receive the result. An entry with a single
// command must be idempotent even without an ID.
func (h *history) checkRetryIsNoOp(e Entry) error {
	again, outcomes := Apply(h.topo, h.index+1, e)
	if again != h.topo {
		return fmt.Errorf("a retry changed the topology: %+v", outcomes)
	}
	return nil
}

// checkCommandsIndividually applies each command to a new draft, and checks its guarantees as if the entry ended
// there. The final topology must match that of the combined entry.
func (h *history) checkCommandsIndividually(before *topology.Topology, e Entry, outcomes []Outcome) error {
	t := before
	for i, c := range e.Commands {
		d := newDraft(t, h.index, e.At)
		if outcome := d.applyCommand(c); outcome != outcomes[i] {
			return fmt.Errorf("command %d alone: %+v, in the entry: %+v", i, outcome, outcomes[i])
		}
		next, _ := Apply(t, h.index, Entry{Commands: []Command{c}})
		if err := Check(next); err != nil {
			return fmt.Errorf("after command %d: %w", i, err)
		}
		if err := h.checkCommandGuarantees(t, next, c); err != nil {
			return fmt.Errorf("after command %d: %w", i, err)
		}
		t = d.finish()
		t.Version = next.Version
	}
	if slices.ContainsFunc(outcomes, Outcome.Changed) {
		d := newDraft(before, h.index, e.At)
		d.next = *t
		d.next.Nodes = slices.Clone(t.Nodes)
		d.nodesCloned = true
		d.completeEntry()
		t = d.finish()
	}
	if err := checkPrimaryCounts(before, h.index, e); err != nil {
		return err
	}
	if len(t.Partitions) != len(h.topo.Partitions) || len(topology.Diff(t, h.topo)) != 0 ||
		!reflect.DeepEqual(t.Nodes, h.topo.Nodes) {
		return fmt.Errorf("applying the commands individually gave a different topology")
	}
	return nil
}

// checkPrimaryCounts verifies the draft's cached primary counts after each command.
func checkPrimaryCounts(t *topology.Topology, index uint64, e Entry) error {
	d := newDraft(t, index, e.At)
	for i, c := range e.Commands {
		c.apply(d)
		cached := d.primaryCounts()
		for _, n := range d.next.Nodes {
			want := 0
			for _, p := range d.next.Partitions {
				if p.Primary == n.ID {
					want++
				}
			}
			if cached[n.ID] != want {
				return fmt.Errorf("after command %d: %s: got %d primaries, want %d", i, n.ID, cached[n.ID], want)
			}
		}
	}
	return nil
}

// checkRecoveriesAreRecorded verifies that RecoveredIndex changes exactly when a fault ends, within one registration.
func checkRecoveriesAreRecorded(before, after *topology.Topology) error {
	for _, next := range after.Nodes {
		prev := before.Node(next.ID)
		// A node can fail and register within one entry, and so at one index.
		if prev == nil || prev.StateIndex != next.StateIndex || prev.State != next.State ||
			prev.Process() != next.Process() {
			continue
		}
		want := prev.RecoveredIndex
		if prev.Suspension.IsUnfit() && !next.Suspension.IsUnfit() {
			want = after.Version
		}
		if next.RecoveredIndex != want {
			return fmt.Errorf("%s has RecoveredIndex %d, want %d", next.ID, next.RecoveredIndex, want)
		}
	}
	return nil
}

// checkCommandGuarantees verifies the safety properties of the transition that one command made.
func (h *history) checkCommandGuarantees(before, after *topology.Topology, c Command) error {
	if err := checkRecoveriesAreRecorded(before, after); err != nil {
		return err
	}
	for i, next := range after.Partitions {
		mayFailOver := after.ClusterVersion >= comparingVersion && next.Primary == "" && after.HasServingInSync(next)
		if next.FormerPrimary != "" && !mayFailOver {
			return fmt.Errorf("%s: fails over from %s, but must not wait for that", next.ID, next.FormerPrimary)
		}
		if next.Primary != "" {
			key := [2]uint64{uint64(i), next.Epoch}
			owner := fmt.Sprintf("%s %s@%d", next.Primary, after.Node(next.Primary).UUID, next.PrimaryIncarnation)
			if other, ok := h.epochOwners[key]; ok && other != owner {
				return fmt.Errorf("%s: epoch %d has two primaries, %s and %s", next.ID, next.Epoch, other, owner)
			}
			h.epochOwners[key] = owner
		}
		if i >= len(before.Partitions) {
			continue
		}
		prev := before.Partitions[i]
		if r, ok := c.(RemoveNode); ok && r.Force {
			continue // A forced removal may lose data.
		}
		if r, ok := c.(PromoteReplica); ok && r.Node != "" {
			continue // A forced promotion may lose data.
		}
		if err := topologytest.CheckUnassignments(before, after, i); err != nil {
			return err
		}
		if err := checkInSyncReplicaSurvives(before, after, prev, next); err != nil {
			return err
		}
		if err := checkDataLoss(before, after, prev, next); err != nil {
			return err
		}
		if err := checkRebuilds(before, prev, next, c); err != nil {
			return err
		}
		switch c := c.(type) {
		case FailNode, RegisterNode:
		case FailNodes:
			if err := checkOfflineKeepsInSyncSet(after, prev, next); err != nil {
				return err
			}
		case MarkLagging:
			if err := checkEviction(before, prev, next, c); err != nil {
				return err
			}
		case MarkReplica:
			// Marking a replica out of sync removes at most one replica from one partition, and never the last.
			activeBefore, activeAfter := activeInSync(before, prev), activeInSync(after, next)
			allowedLoss := 0
			if !c.InSync && c.Partition == i && activeBefore > 1 {
				allowedLoss = 1
			}
			if activeAfter < activeBefore-allowedLoss {
				return fmt.Errorf("%s: %+v lowers the in-sync replicas from %d to %d",
					prev.ID, c, activeBefore, activeAfter)
			}
		default:
			// A planned move must add a replica before it removes one.
			activeBefore, activeAfter := activeInSync(before, prev), activeInSync(after, next)
			if report, ok := c.(ReportImpairment); ok && report.Impairment == topology.ImpairmentStoreDown {
				r := prev.Replica(report.Node)
				wasInSync := r != nil && r.State == topology.ReplicaInSync
				if wasInSync && !before.MustStayInSync(prev, r) && activeBefore > 1 {
					activeBefore-- // A store that goes down is a failure, which may cost its own replica.
				}
			}
			if activeAfter < min(activeBefore, wantMinInSync(before, prev)) {
				return fmt.Errorf("%s: a planned step lowers the in-sync replicas from %d to %d",
					prev.ID, activeBefore, activeAfter)
			}
		}
	}
	if failure, ok := c.(FailNode); ok {
		return checkFailoverAgainstModel(before, after, failure.Node)
	}
	return nil
}

// checkEviction verifies that an eviction starts no copy, and takes no other replica out of the in-sync set.
func checkEviction(before *topology.Topology, prev, next *topology.Partition, c MarkLagging) error {
	for _, old := range prev.Replicas {
		r := next.Replica(old.Node)
		isEvicted := c.Partition == prev.Index && c.Node == old.Node
		isStoreDown := before.Node(old.Node).Impairment == topology.ImpairmentStoreDown
		if isEvicted && isStoreDown && r != nil && r.State == topology.ReplicaOut {
			continue // Only the minimum of in-sync replicas had kept it in. A replica that is out starts no copy.
		}
		if r != nil && r.Session != old.Session {
			return fmt.Errorf("%s: %+v starts a new session on %s", prev.ID, c, old.Node)
		}
		if !isEvicted && (r == nil || r.State != old.State) {
			return fmt.Errorf("%s: %+v changes the replica on %s", prev.ID, c, old.Node)
		}
	}
	return nil
}

// checkInSyncReplicaSurvives verifies that at least one replica that was in-sync in prev is still in-sync in next.
// The exception is a lost disk.
func checkInSyncReplicaSurvives(before, after *topology.Topology, prev, next *topology.Partition) error {
	if prev.InSync() == 0 {
		return nil
	}
	if prev.Primary == "" && next.Primary != "" && prev.Replica(next.Primary).MayBeComplete() {
		return nil // An election may find a newer replica. TestElection_NeverLosesAWriteSilently checks its choice.
	}
	for _, r := range prev.Replicas {
		if r.State != topology.ReplicaInSync {
			continue
		}
		oldNode, newNode := before.Node(r.Node), after.Node(r.Node)
		volatile := oldNode.Storage == topology.StorageVolatile || newNode.Storage == topology.StorageVolatile
		lostStore := newNode.StoreGeneration > oldNode.StoreGeneration
		if oldNode.UUID != newNode.UUID || lostStore || (volatile && newNode.Incarnation > oldNode.Incarnation) {
			return nil
		}
		if current := next.Replica(r.Node); current != nil && current.State == topology.ReplicaInSync {
			return nil
		}
	}
	if next.Move != nil && next.Move.Stage == topology.StageSettle && next.InSync() > 0 {
		return nil // The only in-sync replica has moved to another node.
	}
	return fmt.Errorf("%s: no previously in-sync replica is still in-sync", prev.ID)
}

// checkOfflineKeepsInSyncSet verifies that a partition without a successor kept all its in-sync replicas.
func checkOfflineKeepsInSyncSet(after *topology.Topology, prev, next *topology.Partition) error {
	if next.Primary == "" && next.FormerPrimary == "" && next.InSync() != prev.InSync() {
		return fmt.Errorf("%s: got %d in-sync replicas while offline, want %d", prev.ID, next.InSync(), prev.InSync())
	}
	return nil
}

// wantMinInSync returns the number of in-sync replicas of p that a planned step must preserve. A move that replaces a
// replica does not wait for others that are behind, and a drain does not wait for a lagging one.
func wantMinInSync(t *topology.Topology, p *topology.Partition) int {
	wanted := t.Config.ReplicationFactor
	for _, r := range p.Replicas {
		isBehind := r.State != topology.ReplicaInSync && !r.CopyFailed() && t.Active(r.Node)
		if m := p.Move; m != nil && m.To != "" && r.Node != m.To && r.Node != m.From && isBehind {
			wanted--
		} else if r.State == topology.ReplicaLagging && slices.ContainsFunc(t.Nodes, (*topology.Node).Draining) {
			wanted--
		}
	}
	inService := 0
	for _, node := range t.Nodes {
		if node.State == topology.NodeActive &&
			(node.Intent == topology.IntentNone || node.Intent == topology.IntentCordon) {
			inService++
		}
	}
	return max(1, min(inService, wanted))
}

func activeInSync(t *topology.Topology, p *topology.Partition) int {
	n := 0
	for _, r := range p.Replicas {
		if r.State == topology.ReplicaInSync && t.Active(r.Node) {
			n++
		}
	}
	return n
}

// checkFailoverAgainstModel compares the result of a failover with a simple reference implementation.
func checkFailoverAgainstModel(before, after *topology.Topology, failedNode string) error {
	primaries := map[string]int64{}
	for _, p := range before.Partitions {
		primaries[p.Primary]++
	}
	for i, p := range before.Partitions {
		if p.FormerPrimary != "" || after.Partitions[i].FormerPrimary != "" {
			return nil // The positions decide, which the scripts test. That also changes the counts of primaries.
		}
		want := p.Primary
		if want == failedNode {
			want = ""
			var lowestLoad *big.Rat
			for k := range p.Replicas {
				r := p.Replicas[(k+i)%len(p.Replicas)]
				if r.Node == failedNode || r.State != topology.ReplicaInSync || !before.Node(r.Node).CanServe() {
					continue
				}
				load := big.NewRat(primaries[r.Node]+1, int64(before.Node(r.Node).Weight))
				if !before.Node(r.Node).CanBecomePrimary() {
					load.Add(load, big.NewRat(1<<40, 1)) // Choose this node only as a last resort.
				}
				if lowestLoad == nil || load.Cmp(lowestLoad) < 0 {
					lowestLoad, want = load, r.Node
				}
			}
			primaries[want]++
		}
		got := after.Partitions[i].Primary
		if n := before.Node(failedNode); got != want && n != nil && after.Node(failedNode).State != n.State {
			return fmt.Errorf("%s: got primary %q after %s failed, want %q", p.ID, got, failedNode, want)
		}
	}
	return nil
}

func naiveDiff(before, after *topology.Topology) []topology.Change {
	var changes []topology.Change
	for i, next := range after.Partitions {
		var prev *topology.Partition
		if i < len(before.Partitions) {
			prev = before.Partitions[i]
		}
		if prev == nil || !reflect.DeepEqual(*prev, *next) {
			changes = append(changes, topology.Change{Before: prev, After: next})
		}
	}
	return changes
}

// checkRoundTrip verifies that the entry and the topology survive encoding and decoding unchanged.
func (h *history) checkRoundTrip(e Entry) error {
	b, err := EncodeEntry(e)
	if err != nil {
		return err
	}
	if decoded, err := DecodeEntry(b); err != nil || !reflect.DeepEqual(decoded, e) {
		return fmt.Errorf("entry decoded as %+v: %v", decoded, err)
	}
	decoded, err := DecodeSnapshot(h.snapshot)
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(decoded, h.topo) {
		return fmt.Errorf("the decoded snapshot differs from the topology")
	}
	if d := topology.Diff(h.topo, decoded); len(d) != 0 {
		return fmt.Errorf("diff against the decoded snapshot: got %v, want none", d)
	}
	return topologytest.CheckStep(h.topo, decoded)
}
