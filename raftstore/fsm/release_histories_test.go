package fsm

// "make fixtures" copies this file into the release whose rules it records, so it uses only what every release has.

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

var (
	historiesPath  = flag.String("write-histories", "", "store random histories of this build in this file")
	historiesCount = flag.Int("histories", 160, "the number of histories to store")
)

// recordedHistory is a Raft log from index 1, with what the build that wrote it has made of it.
// The bytes are in strings, which compress better than base64.
type recordedHistory struct {
	Entries  []string
	Outcomes []OutcomeKind
	Snapshot string
}

// The test runs the recorder on every commit, so that it works on the day of a release.
func TestRecordHistories(t *testing.T) {
	t.Parallel()
	var histories []recordedHistory
	changes := make(map[string]bool)
	for seed := range *historiesCount {
		histories = append(histories, recordHistory(t, uint64(seed), changes))
	}
	for _, c := range commandsByKind {
		// A history runs at the highest version, so it cannot raise that.
		if _, isRaise := c.(RaiseClusterVersion); !changes[fmt.Sprintf("%T", c)] && !isRaise {
			t.Errorf("no history has a successful %T: add it to randomRareCommand", c)
		}
	}
	if *historiesPath == "" {
		return
	}
	var file bytes.Buffer
	compressor, _ := gzip.NewWriterLevel(&file, gzip.BestCompression)
	for _, err := range []error{json.NewEncoder(compressor).Encode(histories), compressor.Close()} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(*historiesPath, file.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
}

// recordHistory plays random commands at the highest cluster version. changes gets the types of those that succeed.
func recordHistory(t *testing.T, seed uint64, changes map[string]bool) (recorded recordedHistory) {
	h := newHistory(rand.New(rand.NewPCG(seed, 11)).IntN)
	hasTables := seed%2 == 0
	tablesFrom := uint64(h.pick(2) * 30) // the index from which nodes declare tables
	apply := func(c Command) {
		if register, ok := c.(RegisterNode); ok {
			if seed%8 == 1 { // These nodes store nothing.
				register.Node.Storage, register.Node.Hooks, register.Node.HasTables = topology.StorageNone, 0, false
			}
			c = h.inThisRelease(register, hasTables && h.index >= tablesFrom)
		}
		h.index++
		e := Entry{ID: []string{"", fmt.Sprint(h.index)}[h.pick(2)], At: int64(h.index), Commands: []Command{c}}
		encoded, err := EncodeEntryAt(h.topo.ClusterVersion, e)
		if err == nil {
			e, err = DecodeEntry(encoded)
		}
		if err != nil {
			t.Fatal(err)
		}
		next, outcomes := Apply(h.topo, h.index, e)
		h.topo = next
		changes[fmt.Sprintf("%T", c)] = changes[fmt.Sprintf("%T", c)] || outcomes[0].Changed()
		recorded.Entries = append(recorded.Entries, string(encoded))
		recorded.Outcomes = append(recorded.Outcomes, outcomes[0].Kind)
	}

	apply(Bootstrap{ClusterID: "c", Hash: "xxhash64", ClusterVersion: version.Cluster().Max, Config: topology.Config{
		ClusterName: "test", PartitionCount: 1 + h.pick(3), ReplicationFactor: []int{1, 2, 3, 3}[h.pick(4)],
	}})
	h.populate(apply)
	for range 90 {
		switch choice := h.pick(12); {
		case choice < 3 && hasTables:
			apply(h.randomCatalogCommand())
		case choice == 3:
			apply(h.randomRareCommand())
		case choice == 4:
			apply(h.randomStepOfARestart())
		case choice == 5 && h.pick(8) == 0:
			h.failPower(apply)
		case choice < 9:
			apply(h.nextStepOfAMove())
		default:
			apply(h.randomCommandWithDamage())
		}
	}
	snapshot, err := EncodeSnapshot(h.topo)
	if err != nil {
		t.Fatal(err)
	}
	recorded.Snapshot = string(snapshot)
	return recorded
}

// populate registers nodes that run one program, and gives each partition its in-sync replicas.
func (h *history) populate(apply func(Command)) {
	program := topology.Node{Incarnation: 1, Weight: 1, ReportsPositions: h.pick(2) == 0}
	if h.pick(2) == 0 {
		program.Hooks, program.StoreUsesWrite = topology.HookTransition, h.pick(2) == 0
	}
	if h.pick(6) == 0 {
		program.Storage = topology.StorageVolatile
	}
	var ids []string
	for i := range 3 + h.pick(3) {
		ids, program.ID, program.UUID = append(ids, nodeName(i)), nodeName(i), nodeName(i)+"-0"
		program.Workloads = testWorkloads[:h.pick(len(testWorkloads)+1)]
		apply(RegisterNode{Node: program})
	}
	for i := range h.topo.Partitions {
		apply(Place{Partition: i, Replicas: slices.Concat(ids[i:], ids)[:h.topo.Config.ReplicationFactor]})
		for _, r := range h.topo.Partitions[i].Replicas {
			apply(Ack{Partition: i, Node: r.Node, Incarnation: 1, Session: r.Session, Step: AckCopied})
		}
	}
}

// randomNode returns a registered node, or an unknown one if none is left.
func (h *history) randomNode() *topology.Node {
	if len(h.topo.Nodes) == 0 {
		return &topology.Node{ID: "a", UUID: "a-0", Weight: 1}
	}
	return h.topo.Nodes[h.pick(len(h.topo.Nodes))]
}

// failPower fails all nodes. They return in turn, so the last may miss an election.
func (h *history) failPower(apply func(Command)) {
	var failures FailNodes
	for _, n := range h.topo.Nodes {
		failures.Nodes = append(failures.Nodes,
			FailNode{Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: topology.DownCrash})
	}
	apply(failures)
	apply(AbandonReplicas{Version: h.topo.Partitions[0].Version})
	for _, old := range h.topo.Nodes {
		n := *old
		n.Incarnation++
		apply(RegisterNode{Node: n})
		apply(ReassignStateless{Version: h.topo.Partitions[0].Version, Node: n.ID})
		apply(h.randomPositionReport(n.ID))
	}
}

// nextStepOfAMove advances a copy, a move or a split, or starts one. Random commands alone would seldom finish any.
func (h *history) nextStepOfAMove() Command {
	first := h.pick(len(h.topo.Partitions))
	for _, p := range slices.Concat(h.topo.Partitions[first:], h.topo.Partitions[:first]) {
		for _, r := range p.Replicas {
			if r.State == topology.ReplicaLearner && p.Primary != "" && h.topo.Active(r.Node) {
				return h.randomAck(p, r.Node, r.Session, AckCopied)
			}
		}
		switch move := p.Move; {
		case move == nil || move.Stage == topology.StageDrained:
		case move.AwaitsRelease():
			return h.randomAck(p, move.From, move.Session, AckReleased)
		case move.Stage == topology.StageRevoke:
			return h.randomAck(p, move.From, move.Session, AckRevoked)
		case move.Stage == topology.StageSettle:
			return MoveSettle{Partition: p.Index, Session: move.Session}
		}
	}
	if h.pick(5) == 0 && len(h.topo.Partitions) <= 4 {
		return h.randomSplit()
	}
	return h.randomMoveStart(h.topo.Partitions[first], h.randomNode().ID)
}

// randomStepOfARestart makes a node fail, return or report its positions.
func (h *history) randomStepOfARestart() Command {
	n := *h.randomNode()
	switch {
	case n.State != topology.NodeActive:
		n.Incarnation++
		n.Workloads = testWorkloads[:h.pick(len(testWorkloads)+1)]
		return RegisterNode{Node: n, StoppedIncarnation: uint64(h.pick(2)) * (n.Incarnation - 1)}
	case h.pick(2) == 0:
		return h.randomPositionReport(n.ID)
	}
	reason := []topology.DownReason{topology.DownCrash, topology.DownSilence, topology.DownStopped}[h.pick(3)]
	return FailNode{Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation, Reason: reason}
}

// randomRareCommand returns one of the commands that the other generators omit or seldom get right.
func (h *history) randomRareCommand() Command {
	n, p, flag := h.randomNode(), h.topo.Partitions[h.pick(len(h.topo.Partitions))], h.pick(2) == 0
	commands := []Command{
		AbandonReplicas{Partition: p.Index, Version: p.Version},
		MarkMismatch{Partition: p.Index, Epoch: p.Epoch, Mismatch: flag},
		PutData{Key: strings.Repeat("k", 255+h.pick(3)), Value: []byte{byte(h.pick(2))}},
		RaiseClusterVersion{To: h.topo.ClusterVersion - 1 + h.pick(3)},
		RaiseOffsets{Revision: uint64(h.pick(1 << 30))},
		RaiseTokens{Revision: uint64(h.pick(1 << 30))},
		ReassignStateless{Partition: p.Index, Version: p.Version, Node: n.ID},
		PromoteReplica{Partition: p.Index, Version: p.Version},
		ReportDamage{Node: n.ID, Incarnation: n.Incarnation, Stopped: map[int]bool{p.Index: flag}},
		ReportProblems{Node: n.ID, Incarnation: n.Incarnation, Problems: []topology.ServiceProblem{
			{Kind: topology.ProblemDisconnected, Node: n.ID, Peer: nodeName(h.pick(3))},
		}},
		ReportSpace{
			Node: n.ID, Incarnation: n.Incarnation, CapacityBytes: 1000,
			PartitionBytes: map[int]int64{p.Index: int64(h.pick(500))},
		},
		SetExclusion{Node: n.ID, Incarnation: n.Incarnation, Wait: time.Duration(h.pick(2)) * time.Minute},
		SetFollowLoad{Follow: flag},
		Unpin{Partition: p.Index},
		DeleteData{Key: strings.Repeat("k", 255)},
		h.randomRebuild(n.ID),
	}
	return commands[h.pick(len(commands))]
}

// inThisRelease gives a registration the versions of this build, and perhaps a table.
func (h *history) inThisRelease(c RegisterNode, hasTables bool) RegisterNode {
	c.Node.MinClusterVersion, c.Node.MaxClusterVersion = version.Cluster().Min, version.Cluster().Max
	if hasTables {
		c.Tables = []TableDeclaration{{Name: h.randomTableName(), Format: h.randomFormat()}}
		c.Node.HasTables, c.Node.Tables = true, DeclaredNames(c.Tables)
	}
	return c
}

func (h *history) randomTableName() string { return []string{"orders", "users", "users"}[h.pick(3)] }

func (h *history) randomFormat() (format topology.TableFormat) {
	formats := []string{
		`{"codec":"cbor"}`,
		`{"codec":"cbor","kinds":{"value.ID":"int32","value.Plan":"string"}}`,
		`{"codec":"cbor","kinds":{"value.ID":"int64"}}`,
		`{"codec":"cbor","kinds":{"value.ID":"int32","value.p":"string"},"go_names":{"value.p":["value.Plan"]}}`,
	}
	_ = json.Unmarshal([]byte(formats[h.pick(len(formats))]), &format) // A release ignores the fields that it lacks.
	return format
}

// randomCatalogCommand returns a change of a table, or a step of a restore.
func (h *history) randomCatalogCommand() Command {
	name, restore := h.randomTableName(), h.topo.Restore
	switch choice := h.pick(10); {
	case choice == 0:
		return DropTable{Name: name}
	case choice <= 2:
		return AlterTable{Name: name, ResetFormat: h.pick(2) == 0, TTL: new(time.Duration(h.pick(2)) * time.Hour)}
	case choice == 3 || restore == nil:
		return BeginRestore{
			ID:     fmt.Sprint("r", h.index),
			Source: []string{"a", "a", "store/1", "store/2"}[h.pick(4)],
			Tables: []topology.Table{{Name: name, Format: h.randomFormat()}},
		}
	case choice == 4:
		return []Command{DiscardRestore{}, UnsealRestore{ID: restore.ID}}[h.pick(2)]
	case restore.SealedAt == 0:
		sealer := max(0, slices.IndexFunc(h.topo.Nodes, func(n *topology.Node) bool { return h.topo.Active(n.ID) }))
		return SealRestore{ID: restore.ID, Node: nodeName(sealer), Attempt: restore.Attempt}
	}
	return PublishRestore{ID: restore.ID, SealedAt: restore.SealedAt}
}
