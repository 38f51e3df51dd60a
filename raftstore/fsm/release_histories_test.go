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
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

var (
	historiesPath  = flag.String("write-histories", "", "store random histories of this build in this file")
	historiesCount = flag.Int("histories", 100, "the number of histories to store")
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
	for _, c := range []Command{AlterTable{}, DropTable{}, PublishRestore{}, DiscardRestore{}, Split{}, MoveStart{}} {
		if !changes[fmt.Sprintf("%T", c)] {
			t.Errorf("no history has a successful %T", c)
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
	apply := func(c Command) {
		if register, ok := c.(RegisterNode); ok {
			c = h.inThisRelease(register, hasTables)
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
		ClusterName: "test", PartitionCount: 1 + h.pick(3), ReplicationFactor: 1 + h.pick(3),
	}})
	for i := range 2 + h.pick(4) {
		apply(RegisterNode{Node: topology.Node{ID: nodeName(i), UUID: nodeName(i) + "-0", Incarnation: 1, Weight: 1}})
	}
	for range 80 {
		if hasTables && h.pick(3) == 0 {
			apply(h.randomCatalogCommand())
		} else {
			apply(h.randomCommand())
		}
	}
	snapshot, err := EncodeSnapshot(h.topo)
	if err != nil {
		t.Fatal(err)
	}
	recorded.Snapshot = string(snapshot)
	return recorded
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
