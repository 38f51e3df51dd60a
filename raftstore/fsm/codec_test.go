package fsm

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/testutil/topologytest"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// sampleCommands returns one command of each kind. They must match the golden files in testdata/log.
func sampleCommands() []Command {
	return []Command{
		Bootstrap{ClusterID: "c-1", Hash: "xxhash64", Config: topology.Config{
			ClusterName: "clusterkit-cluster", PartitionCount: 2, ReplicationFactor: 2,
		}},
		RegisterNode{Node: topology.Node{
			ID: "node-1", UUID: "u-1", Incarnation: 1, Name: "Server-1", IP: "127.0.0.1:8080",
			RaftAddr:   "127.0.0.1:9001",
			GossipAddr: "127.0.0.1:7946", Zone: "zone-a", Weight: 2,
			Services: map[string]string{"kv": "127.0.0.1:7000"},
			State:    topology.NodeActive, Reason: topology.DownCrash,
		}},
		Place{Partition: 0, Replicas: []string{"node-1", "node-2"}},
		MoveStart{
			Partition: 0, Version: 3, From: "node-1", To: "node-2", RoleOnly: true, Reason: topology.ReasonBalance,
		},
		Ack{Partition: 0, Node: "node-1", Incarnation: 1, Session: 4, Step: AckRevoked},
		MoveSettle{Partition: 0, Session: 4},
		MoveAbort{Partition: 0, Session: 4},
		FailNode{Node: "node-1", UUID: "u-1", Incarnation: 1, Reason: topology.DownSilence},
		FailNodes{Nodes: []FailNode{{Node: "node-1", UUID: "u-1", Incarnation: 1, Reason: topology.DownRestarted},
			{Node: "node-2", UUID: "u-2", Incarnation: 4, Reason: topology.DownSilence}}},
		SetIntent{Node: "node-1", UUID: "u-1", Intent: topology.IntentDrain},
		SetWeight{Node: "node-1", UUID: "u-1", Weight: 3},
		ExpectRestart{Node: "node-1", UUID: "u-1", TTL: 5 * time.Minute},
		RemoveNode{Node: "node-1", UUID: "u-1", Force: true},
		SetSuspension{Node: "node-1", Incarnation: 2, Suspension: topology.Suspension{
			Phase: topology.PhaseWaiting, Reason: topology.SuspendedJob, Detail: "it kept failing",
			Job: "import", Error: "no volume", Partitions: []int{1}, Relapses: 1,
		}},
		PauseMoves{Pause: topology.Pause{Reason: topology.PauseOperator, Note: "new switch", TTL: time.Hour}},
		ResumeMoves{Session: 9},
		ResetReplica{Partition: 1, Node: "node-1"},
		MarkReplica{Partition: 1, Epoch: 2, Node: "node-1", Session: 4, InSync: true},
		ReportPositions{Node: "node-1", Incarnation: 2, Reports: map[int]PositionReport{
			1: {
				Epoch: 3, Last: topology.Position{Known: true, Epoch: 3, Sequence: 4},
				Committed: topology.Position{Known: true, Epoch: 3, Sequence: 2},
			},
		}},
		PromoteReplica{Partition: 1, Version: 7, Node: "node-1"},
		EndRebalance{Session: 4},
		SetFollowLoad{Follow: true},
		Unpin{Partition: 1},
		Configure{topology.Settings{HealAfter: 90 * time.Second, MaxVoters: 3}},
		Split{Count: 32, CapableNodes: map[string]uint64{"node-1": 4, "node-2": 1}},
		PutData{Key: "flags/dark", Value: []byte("on")},
		DeleteData{Key: "flags/dark"},
		ReportImpairment{Node: "node-1", Incarnation: 2, Impairment: topology.ImpairmentDiskFull},
		ReportProblems{Node: "node-1", Incarnation: 2, Problems: []topology.ServiceProblem{
			{
				Kind: topology.ProblemMachineStopped, Node: "node-1", Machine: "ledger", Command: 1<<62 + 1,
				Partitions: 1,
			},
			{Kind: topology.ProblemDisconnected, Node: "node-1", Peer: "node-2"},
		}},
		RaiseClusterVersion{To: 13},
		RaiseTokens{Revision: 9},
		RaiseOffsets{Revision: 9},
		RebuildTables{Node: "node-1", UUID: "u", Incarnation: 2, Responders: map[string]uint64{"node-2": 1}},
		MarkMismatch{Partition: 1, Epoch: 2, Mismatch: true},
		ReportSpace{Node: "node-1", Incarnation: 2, CapacityBytes: 1000, PartitionBytes: map[int]int64{1: 10}},
		AbandonReplicas{Partition: 1, Version: 4},
		EndStraggler{Node: "node-1", Registration: 4},
		ReassignStateless{Partition: 1, Version: 4, Node: "node-1"},
		ReportDamage{Node: "node-1", Incarnation: 2, Damaged: map[int]bool{0: true, 1: false}},
		MarkFallingBehind{Partition: 1, Epoch: 2, Node: "node-1", Session: 4, FallingBehind: true},
		MarkLagging{Partition: 1, Epoch: 2, Node: "node-1", LogSession: 4, Transient: true},
		AlterTable{Name: "users", TTL: new(time.Hour), PrimaryOnly: new(false), ResetFormat: true},
		BeginRestore{ID: "r", Source: "s", Overwrite: true, Revision: 9, RaisesTokens: true, Tables: []topology.Table{
			{Name: "users", Format: usersWith("Plan:plan").Format, ClockOffset: time.Hour},
		}},
		SealRestore{ID: "r", Node: "node-1"},
		UnsealRestore{ID: "r"},
		PublishRestore{ID: "r", SealedAt: 7},
		DiscardRestore{ID: "r"},
		DropTable{Name: "users", Created: 3},
		SetExclusion{Node: "node-1", Incarnation: 2, Wait: time.Minute},
	}
}

// sampleTopology returns a topology with a move in each stage, a learner, an offline partition and an unplaced
// partition.
func sampleTopology(tb testing.TB) *topology.Topology {
	tb.Helper()
	t, _ := buildSample(tb)
	return t
}

// sampleWithAdminChanges returns the sample topology plus operator changes and a failed copy.
func sampleWithAdminChanges(tb testing.TB) *topology.Topology {
	tb.Helper()
	t, apply := buildSample(tb)
	for _, commands := range [][]Command{
		{
			SetIntent{Node: "node-1", Intent: topology.IntentDrain}, SetWeight{Node: "node-2", Weight: 7},
			ExpectRestart{Node: "node-3", TTL: time.Minute},
			suspendIf(true, t, "node-2", topology.SuspendedFlapping),
			PauseMoves{Pause: topology.Pause{Reason: topology.PauseMassFailure}},
			PutData{Key: "k", Value: []byte{0, 255}},
		},
		{
			Ack{
				Partition: 3, Node: "node-3", Incarnation: 3, Session: t.Partitions[3].Replica("node-3").Session,
				Step: AckFailed, Detail: "disk full",
			},
		},
	} {
		t = apply(commands...)
	}
	return t
}

// buildSample returns the sample topology, and a function that applies further commands to it.
func buildSample(tb testing.TB) (*topology.Topology, func(...Command) *topology.Topology) {
	tb.Helper()
	t := &topology.Topology{}
	index := uint64(0)
	apply := func(commands ...Command) *topology.Topology {
		index++
		next, outcomes := Apply(t, index, Entry{ID: fmt.Sprintf("e-%d", index), Commands: commands})
		for i, o := range outcomes {
			if !o.Changed() {
				tb.Fatalf("entry %d, %+v: %s", index, commands[i], o.Reason)
			}
		}
		if err := Check(next); err != nil {
			tb.Fatal(err)
		}
		t = next
		return t
	}
	node := func(i int) RegisterNode {
		return RegisterNode{Node: topology.Node{
			ID: fmt.Sprintf("node-%d", i), UUID: fmt.Sprintf("u-%d", i), Incarnation: uint64(i),
			Name: fmt.Sprintf("Server-%d", i),
			IP:   fmt.Sprintf("127.0.0.1:%d", 8079+i), RaftAddr: fmt.Sprintf("127.0.0.1:%d", 9000+i),
			GossipAddr: fmt.Sprintf("127.0.0.1:%d", 7945+i),
			Zone:       "zone-a", Weight: i,
		}}
	}
	first := node(1)
	first.Node.Services = map[string]string{"kv": "127.0.0.1:7000"}
	apply(Bootstrap{
		ClusterID: "c-1", Hash: "xxhash64",
		Config: topology.Config{ClusterName: "clusterkit-cluster", PartitionCount: 6, ReplicationFactor: 2},
	}, first)
	apply(node(2), node(3), node(4))
	for p, ids := range [][]string{
		{"node-1", "node-2"}, {"node-2", "node-3"}, {"node-3", "node-1"}, {"node-1", "node-3"}, {"node-4"},
	} {
		apply(Place{Partition: p, Replicas: ids})
		if len(ids) > 1 && p != 3 {
			apply(Ack{
				Partition: p, Node: ids[1], Incarnation: t.Node(ids[1]).Incarnation, Session: index, Step: AckCopied,
			})
		}
	}
	apply(MoveStart{
		Partition: 0, Version: t.Partitions[0].Version, From: "node-2", To: "node-3",
		Reason: topology.ReasonBalance,
	})
	apply(MoveStart{
		Partition: 1, Version: t.Partitions[1].Version, From: "node-2", To: "node-3", RoleOnly: true,
		Reason: topology.ReasonBalance,
	})
	apply(MoveStart{
		Partition: 2, Version: t.Partitions[2].Version, From: "node-1", To: "node-2",
		Reason: topology.ReasonHeal,
	})
	apply(Ack{Partition: 2, Node: "node-2", Incarnation: 2, Session: index, Step: AckCopied})
	apply(FailNode{Node: "node-4", UUID: "u-4", Incarnation: 4, Reason: topology.DownCrash})
	return t, apply
}

// Every released format must stay decodable. Never rewrite a golden file; add a directory for a new format.
func TestCodec_MatchesTheGoldenFiles(t *testing.T) {
	t.Parallel()
	matchFile := func(name string) func([]byte, error) []byte {
		return func(encoded []byte, err error) []byte {
			if err != nil {
				t.Fatal(err)
			}
			return golden.Format(t, filepath.Join("testdata", "log", "v13", name), encoded)
		}
	}
	var covered []string
	for _, c := range sampleCommands() {
		kind := kindsByType[reflect.TypeOf(c)]
		covered = append(covered, kind)
		e := Entry{ID: "entry-1", Commands: []Command{c}}
		got, err := DecodeEntry(matchFile(kind)(EncodeEntry(e)))
		if err != nil || !reflect.DeepEqual(got, e) {
			t.Errorf("%s: got %+v, %v, want %+v", kind, got, err, e)
		}
	}
	for kind := range commandsByKind {
		if !slices.Contains(covered, kind) {
			t.Errorf("command %s is missing from sampleCommands", kind)
		}
	}
	for name, want := range map[string]*topology.Topology{
		"snapshot": sampleTopology(t), "snapshot-operated": sampleWithAdminChanges(t),
	} {
		got, err := DecodeSnapshot(matchFile(name)(EncodeSnapshot(want)))
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v, want %+v", name, got, err, want)
		}
	}
}

// A node refuses an unknown field, so a new one needs a new cluster version. The samples would not show a field
// that JSON omits while it is empty. When you add a version, put its number in the name of the golden file.
func TestCodec_HasOnlyTheReleasedFields(t *testing.T) {
	t.Parallel()
	fields := appendFields(nil, "entry", reflect.TypeFor[wireEntry]())
	fields = appendFields(fields, "snapshot", reflect.TypeFor[topology.Topology]())
	for kind, command := range commandsByKind {
		fields = appendFields(fields, kind, reflect.TypeOf(command))
	}
	slices.Sort(fields)
	golden.Format(t, "testdata/log/v14-fields.golden", []byte(strings.Join(fields, "\n")+"\n"))
}

// appendFields appends the JSON path and the kind of each scalar in a type.
func appendFields(fields []string, path string, typ reflect.Type) []string {
	switch {
	case reflect.PointerTo(typ).Implements(reflect.TypeFor[json.Marshaler]()):
		return append(fields, path+" custom")
	case typ.Kind() == reflect.Pointer:
		return appendFields(fields, path, typ.Elem())
	case typ.Kind() == reflect.Slice, typ.Kind() == reflect.Map:
		return appendFields(fields, path+"[]", typ.Elem())
	case typ.Kind() != reflect.Struct:
		return append(fields, path+" "+typ.Kind().String())
	}
	for field := range typ.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		switch {
		case name == "" && field.Anonymous:
			fields = appendFields(fields, path, field.Type)
		case name != "-" && field.IsExported():
			fields = appendFields(fields, path+"."+cmp.Or(name, field.Name), field.Type)
		}
	}
	return fields
}

func TestDecode_RejectsMalformedInput(t *testing.T) {
	t.Parallel()
	// In both maps, each key is a substring of the expected error.
	entries := map[string]string{
		"no bytes":                 "",
		"format version 1":         "\x01{}",
		"format version 2":         "\x02{}",
		"format version 3":         "\x03{}",
		"format version 4":         "\x04{}",
		"format version 5":         "\x05{}",
		"format version 6":         "\x06{}",
		"format version 7":         "\x07{}",
		"format version 8":         "\x08{}",
		"format version 9":         "\x09{}",
		"format version 12":        "\x0c{}",
		"format version 99":        "\x63{}",
		"unknown command kind":     "\x0d" + `{"commands":[{"kind":"reboot","body":{}}]}`,
		"unknown field":            "\x0d" + `{"commands":[{"kind":"place","body":{"Node":"a"}}]}`,
		"bytes after the value":    "\x0d" + `{"commands":[]}x`,
		"decode place":             "\x0d" + `{"commands":[{"kind":"place"}]}`,
		"at most 128":              "\x0d" + `{"id":"` + strings.Repeat("x", 129) + `"}`,
		"cannot unmarshal":         "\x0d" + `{"commands":8}`,
		"cannot unmarshal number ": "\x0d" + `{"commands":[{"kind":"place","body":{"Partition":1e99}}]}`,
	}
	for want, b := range entries {
		if e, err := DecodeEntry([]byte(b)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("entry %q: got %+v, %v, want an error with %q", b, e, err, want)
		}
	}
	head := "\x0d" +
		`{"cluster_id":"c","config":{"ClusterName":"n","PartitionCount":1,"ReplicationFactor":1},"version":9,` +
		`"cluster_version":13,"initial_partitions":1,"buckets":1,`
	node := `"nodes":[{"ID":"a","UUID":"u","Incarnation":1,"Weight":1,"State":1}],`
	snapshots := map[string]string{
		"no bytes":           "",
		"never bootstrapped": "\x0d" + `{"nodes":[null]}`,
		"node 0 is missing": head +
			`"nodes":[null],"partitions":[{"ID":"partition-0","Replicas":[{"Node":"a"}]}]}`,
		"0 partitions, configured 1": head + `"partitions":null}`,
		"PartitionCount 99999999999": "\x0d" +
			`{"cluster_id":"c","config":{"ClusterName":"n","PartitionCount":99999999999,"ReplicationFactor":1}}`,
		"partition 0 is missing": head + `"partitions":[null]}`,
		"missing or misnamed":    head + `"partitions":[{"ID":"partition-0","Index":-1}]}`,
		"unknown node": head + node +
			`"partitions":[{"ID":"partition-0","Epoch":1,"Replicas":[{"Node":"b","State":2}]}]}`,
		"without an epoch": head + node +
			`"partitions":[{"ID":"partition-0","Replicas":[{"Node":"a","State":2}]}]}`,
		"ReplicaState(9)": head + node +
			`"partitions":[{"ID":"partition-0","Epoch":1,"Replicas":[{"Node":"a","State":9}]}]}`,
		"a move has MoveStage(7)": head + node +
			`"partitions":[{"ID":"partition-0","Epoch":1,"Move":{"Session":1,"Stage":7}}]}`,
		"incarnation is not active": head + node +
			`"partitions":[{"ID":"partition-0","Epoch":1,"Primary":"a","PrimaryIncarnation":2,` +
			`"Replicas":[{"Node":"a","State":2}]}]}`,
		"node Weight -1": head +
			`"nodes":[{"ID":"a","UUID":"u","Incarnation":1,"Weight":-1,"State":1}],` +
			`"partitions":[{"ID":"partition-0"}]}`,
		"but cluster version 14": head + `"cluster_version":14,"partitions":[{"ID":"partition-0"}]}`,
		"300 receipts": head + `"partitions":[{"ID":"partition-0"}],"receipts":[` +
			strings.Repeat("{},", 299) + `{}]}`,
	}
	for want, b := range snapshots {
		if _, err := DecodeSnapshot([]byte(b)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("snapshot %q: got %v, want an error with %q", b, err, want)
		}
	}
}

func TestEncodeEntry_RejectsInvalidEntry(t *testing.T) {
	t.Parallel()
	if _, err := EncodeEntry(Entry{Commands: []Command{nil}}); err == nil {
		t.Error("nil command: got no error")
	}
	if _, err := EncodeEntry(Entry{ID: strings.Repeat("x", 129)}); err == nil {
		t.Error("ID of 129 bytes: got no error")
	}
}

func FuzzDecodeEntry(f *testing.F) {
	for _, c := range sampleCommands() {
		b, err := EncodeEntry(Entry{ID: "e", Commands: []Command{c, c}})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	start := sampleTopology(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := DecodeEntry(b)
		fuzz.CheckAllocations(t, len(b), 200, func() { _, _ = DecodeEntry(b) })
		if err != nil {
			if !strings.HasPrefix(err.Error(), "fsm: decode ") {
				t.Errorf("got error %q, want the decode prefix", err)
			}
			return
		}
		encoded, err := EncodeEntry(e)
		if err != nil {
			t.Fatal(err)
		}
		decoded, err := DecodeEntry(encoded)
		if err != nil {
			t.Fatal(err)
		}
		if reencoded, err := EncodeEntry(decoded); err != nil || !bytes.Equal(encoded, reencoded) {
			t.Fatalf("re-encoding %q: got %q, %v, want the same bytes", encoded, reencoded, err)
		}
		// Every entry that decodes must be safe to apply, both to a running cluster and to an empty topology.
		for _, from := range []*topology.Topology{start, {}} {
			after, _ := Apply(from, from.Version+1, e)
			if len(after.Partitions) > 4096 {
				continue // Checking a very large cluster would slow down the fuzzer.
			}
			if err := Check(after); err != nil {
				t.Fatal(err)
			}
			if err := topologytest.CheckStep(from, after); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func FuzzDecodeSnapshot(f *testing.F) {
	for _, t := range []*topology.Topology{{}, sampleTopology(f)} {
		b, err := EncodeSnapshot(t)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		topo, err := DecodeSnapshot(b)
		fuzz.CheckAllocations(t, len(b), 400, func() { _, _ = DecodeSnapshot(b) })
		if err != nil {
			if !strings.HasPrefix(err.Error(), "fsm: decode snapshot: ") {
				t.Errorf("got error %q, want the decode prefix", err)
			}
			return
		}
		if err := Check(topo); err != nil {
			t.Errorf("decoded a snapshot that fails Check: %v", err)
		}
		encoded, err := EncodeSnapshot(topo)
		if err != nil {
			t.Fatal(err)
		}
		decoded, err := DecodeSnapshot(encoded)
		if err != nil {
			t.Fatal(err)
		}
		if reencoded, err := EncodeSnapshot(decoded); err != nil || !bytes.Equal(encoded, reencoded) {
			t.Fatalf("re-encoding %q: got %q, %v, want the same bytes", encoded, reencoded, err)
		}
		// Failover must work on every snapshot that decodes.
		for _, n := range topo.Nodes {
			after, _ := Apply(topo, topo.Version+1,
				Entry{Commands: []Command{FailNode{Node: n.ID, UUID: n.UUID, Incarnation: n.Incarnation}}})
			if err := Check(after); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestCommands_AreNamedAfterTheirTypes(t *testing.T) {
	t.Parallel()
	for kind, command := range commandsByKind {
		if name := reflect.TypeOf(command).Name(); !strings.EqualFold(name, strings.ReplaceAll(kind, "_", "")) {
			t.Errorf("the log calls %s %q: use its name in snake case", name, kind)
		}
	}
}

// No node could decode such an entry, so it must not reach the log.
func TestEncodeEntry_RefusesACommandWithoutAKind(t *testing.T) {
	t.Parallel()
	type unlisted struct{ ResumeMoves }
	if _, err := EncodeEntry(Entry{Commands: []Command{unlisted{}}}); err == nil {
		t.Error("a command that is not in commandsByKind was encoded")
	}
}
