package fsm

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// catalogCluster applies commands, and checks the invariants, the immutability and the snapshot of each topology.
type catalogCluster struct {
	t    rapid.TB
	topo *topology.Topology
}

func newCatalogCluster(t rapid.TB) *catalogCluster {
	c := &catalogCluster{t: t, topo: &topology.Topology{}}
	config := topology.Config{ClusterName: "c", PartitionCount: 1, ReplicationFactor: 1}
	c.want(OutcomeChanged, Bootstrap{ClusterID: "c", Config: config})
	return c
}

func (c *catalogCluster) snapshot(t *topology.Topology) []byte {
	encoded, err := EncodeSnapshot(t)
	if err != nil {
		c.t.Fatal(err)
	}
	return encoded
}

func (c *catalogCluster) apply(command Command) Outcome {
	before := c.snapshot(c.topo)
	next, outcomes := Apply(c.topo, c.topo.Version+1, Entry{Commands: []Command{command}})
	if !bytes.Equal(before, c.snapshot(c.topo)) {
		c.t.Fatalf("%+v has modified a published topology", command)
	}
	decoded, err := DecodeSnapshot(c.snapshot(next))
	if err != nil || !reflect.DeepEqual(decoded.Tables, next.Tables) {
		c.t.Fatalf("the snapshot after %+v differs: %v", command, err)
	}
	c.topo = next
	return outcomes[0]
}

func (c *catalogCluster) want(kind OutcomeKind, command Command) {
	c.t.Helper()
	if got := c.apply(command); got.Kind != kind {
		c.t.Fatalf("%+v: got %+v, want %q", command, got, kind)
	}
}

// start returns the registration of a new process.
func (c *catalogCluster) start(id string, tables ...TableDeclaration) RegisterNode {
	node := topology.Node{ID: id, UUID: id, Incarnation: c.topo.Version + 1, Tables: DeclaredNames(tables)}
	return RegisterNode{Node: node, Tables: tables}
}

// usersTable declares a struct with the field Name, and with the field Age unless ageKind is empty.
func usersTable(codec, ageKind string) TableDeclaration {
	kinds := map[string]string{"value.Name": "string"}
	if ageKind != "" {
		kinds["value.Age"] = ageKind
	}
	return TableDeclaration{Name: "users", Format: topology.TableFormat{Codec: codec, Kinds: kinds}}
}

func TestCatalog_RemembersFieldsUntilTheFormatIsReset(t *testing.T) {
	t.Parallel()
	c := newCatalogCluster(t)
	c.want(OutcomeChanged, c.start("a", usersTable("cbor", "")))
	running := c.start("b", usersTable("cbor", "int64"))
	c.want(OutcomeChanged, running)
	c.want(OutcomeChanged, c.start("a", usersTable("cbor", "")))
	c.want(OutcomeInvalid, c.start("a", usersTable("cbor", "string")))

	c.want(OutcomeChanged, AlterTable{Name: "users", ResetFormat: true})
	c.want(OutcomeInvalid, c.start("a", usersTable("json", "")))
	c.want(OutcomeChanged, c.start("a", usersTable("cbor", "string")))
	c.want(OutcomeChanged, FailNode{Node: "b", UUID: "b", Incarnation: running.Node.Incarnation, Reason: "test"})
	c.want(OutcomeChanged, running)
	c.want(OutcomeInvalid, c.start("b", usersTable("cbor", "int64")))

	c.want(OutcomeChanged, c.start("a"))
	c.want(OutcomeChanged, c.start("b"))
	c.want(OutcomeChanged, AlterTable{Name: "users", ResetFormat: true})
	c.want(OutcomeInvalid, c.start("a", usersTable("json", "")))
}

func TestCatalog_DropsOnlyUndeclaredTables(t *testing.T) {
	t.Parallel()
	c := newCatalogCluster(t)
	running := c.start("a", usersTable("cbor", ""))
	c.want(OutcomeChanged, running)
	created := c.topo.Table("users").Created
	c.want(OutcomeChanged, FailNode{Node: "a", UUID: "a", Incarnation: running.Node.Incarnation, Reason: "test"})
	c.want(OutcomeConflict, DropTable{Name: "users"})
	c.want(OutcomeChanged, c.start("a"))
	c.want(OutcomeChanged, DropTable{Name: "users", Created: created})

	c.want(OutcomeNotFound, DropTable{Name: "users"})
	c.want(OutcomeChanged, c.start("a", usersTable("json", "")))
	c.want(OutcomeChanged, c.start("a"))
	c.want(OutcomeConflict, DropTable{Name: "users", Created: created})
}

func TestCatalog_RefusesInvalidCommands(t *testing.T) {
	t.Parallel()
	c := newCatalogCluster(t)
	users := usersTable("cbor", "")
	c.want(OutcomeInvalid, c.start("a", users, users))
	c.want(OutcomeInvalid, BeginRestore{ID: "r", Source: "s", Tables: []topology.Table{{Name: "\x01internal"}}})
	c.want(OutcomeNotFound, AlterTable{Name: "users"})
	c.want(OutcomeChanged, c.start("a", users))
	c.want(OutcomeInvalid, AlterTable{Name: "users", TTL: new(-time.Second)})
	c.want(OutcomeInvalid, beginRestore("r", "json"))
	var many []TableDeclaration
	for i := range topology.MaxTables {
		many = append(many, TableDeclaration{Name: fmt.Sprintf("%05d", i)})
	}
	c.want(OutcomeInvalid, c.start("b", many...))
}

func TestCatalog_NeverRegistersProgramsThatConflict(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		c := newCatalogCluster(t)
		programs := make(map[string]TableDeclaration)
		for range 20 {
			id := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "node")
			users := usersTable(rapid.SampledFrom([]string{"cbor", "json"}).Draw(t, "codec"),
				rapid.SampledFrom([]string{"", "int64", "string"}).Draw(t, "kind"))
			switch rapid.IntRange(0, 4).Draw(t, "command") {
			case 0:
				c.apply(DropTable{Name: "users"})
			case 1:
				restore := beginRestore(fmt.Sprint(c.topo.Version), users.Format.Codec)
				c.apply(restore)
				c.apply(SealRestore{ID: restore.ID, Node: id})
				c.apply(PublishRestore{ID: restore.ID, SealedAt: c.topo.Version})
			case 2:
				c.apply(c.start(id))
				delete(programs, id)
			default:
				if c.apply(c.start(id, users)).Changed() {
					programs[id] = users
				}
			}
			if a, b := programs["a"].Format, programs["b"].Format; len(programs) == 2 && a.CheckReader(b) != nil {
				t.Fatalf("the nodes run with %v and %v", a, b)
			}
		}
	})
}

// usersWith declares a struct with the field Name, and with a field for each pair such as "Plan:tier", which has
// the Go name and the stored name.
func usersWith(pairs string) TableDeclaration {
	users := usersTable("cbor", "")
	users.Format.GoNames = make(map[string][]string)
	for pair := range strings.FieldsSeq(pairs) {
		goName, storedName, _ := strings.Cut(pair, ":")
		users.Format.Kinds["value."+storedName] = "string"
		if goName != storedName {
			users.Format.GoNames["value."+storedName] = []string{"value." + goName}
		}
	}
	return users
}

// deploy starts node "a" with each of the builds, which must be accepted.
func (c *catalogCluster) deploy(builds ...string) {
	c.t.Helper()
	for _, build := range builds {
		c.want(OutcomeChanged, c.start("a", usersWith(build)))
	}
}

// wantTag checks that a command is refused with the tag for a stored name, and leaves the catalog as it is.
func (c *catalogCluster) wantTag(command Command, storedName string) {
	c.t.Helper()
	before := c.topo.Table("users")
	got := c.apply(command)
	if got.Kind != OutcomeInvalid || !strings.Contains(got.Reason, fmt.Sprintf("tag it cbor:%q", storedName)) {
		c.t.Fatalf("%+v: got %+v, want a refusal with the tag for %q", command, got, storedName)
	}
	if c.topo.Table("users") != before {
		c.t.Fatalf("the refused %+v has changed the record", command)
	}
}

// restore restores a backup of the table "users".
func (c *catalogCluster) restore(backup *topology.Table) {
	c.t.Helper()
	c.want(OutcomeChanged, BeginRestore{ID: "r", Source: "s", Tables: []topology.Table{*backup}})
	c.want(OutcomeChanged, c.seal("r"))
}

func TestCatalog_RefusesAnotherStoredNameForAGoField(t *testing.T) {
	t.Parallel()
	moved := []string{"Plan:plan", "OldPlan:plan Plan:tier", "Plan:tier"}
	for name, tc := range map[string]struct {
		accepted     []string
		refused, tag string
	}{
		"changed tag":         {[]string{"Plan:plan"}, "Plan:tier", "plan"},
		"new Go name":         {[]string{"Plan:plan", "Tier:plan"}, "Tier:tier", "plan"},
		"old Go name":         {[]string{"Plan:plan", "Tier:plan"}, "Plan:tier", "plan"},
		"old untagged name":   {[]string{"Plan:Plan", "Tier:Plan"}, "Plan:tier", "Plan"},
		"removed in between":  {[]string{"Plan:plan", ""}, "Plan:tier", "plan"},
		"after a move":        {moved, "Plan:level", "tier"},
		"only the first kept": {moved, "OldPlan:plan Plan:level", "tier"},
		"after two moves":     {slices.Concat(moved, []string{"OldTier:tier Plan:level"}), "Plan:rank", "level"},
		"after a swap":        {[]string{"A:a B:b", "A:b B:a"}, "A:c B:a", "b"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCatalogCluster(t)
			c.deploy(tc.accepted...)
			refused := usersWith(tc.refused)
			c.wantTag(c.start("a", refused), tc.tag)

			for _, declared := range [][]string{nil, tc.accepted[len(tc.accepted)-1:]} {
				restored := newCatalogCluster(t)
				restored.want(OutcomeChanged, restored.start("a"))
				restored.deploy(declared...)
				restored.restore(c.topo.Table("users"))
				restored.wantTag(restored.start("a", refused), tc.tag)
				restored.deploy(tc.accepted...)
			}

			c.want(OutcomeChanged, AlterTable{Name: "users", ResetFormat: true})
			c.deploy(tc.refused)
		})
	}
}

func TestCatalog_RefusesAnotherStoredNameInACommandOrABackup(t *testing.T) {
	t.Parallel()
	c := newCatalogCluster(t)
	before, after := usersWith("Plan:plan"), usersWith("Plan:tier")
	before.Options.StateMachine, after.Options.StateMachine = true, true
	c.want(OutcomeChanged, c.start("a", before))
	c.wantTag(c.start("a", after), "plan")

	c = newCatalogCluster(t)
	c.deploy("Plan:tier")
	backup := topology.Table{Name: "users", Format: before.Format}
	c.wantTag(BeginRestore{ID: "r", Source: "s", Tables: []topology.Table{backup}}, "plan")
	c.deploy("Plan:tier OldPlan:plan")
	c.restore(&backup)
	c.wantTag(c.start("a", usersWith("Plan:level")), "tier")
}

func TestCatalog_AcceptsEveryEarlierBuildWithoutAChange(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		c := newCatalogCluster(t)
		var accepted []string
		for range 8 {
			goNames := rapid.Permutation([]string{"A", "B", "C"}).Draw(t, "Go names")
			var build string
			storedNames := rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"A", "B", "a", "x"}), 0, 3, rapid.ID)
			for i, storedName := range storedNames.Draw(t, "stored names") {
				build += " " + goNames[i] + ":" + storedName
			}
			if c.apply(c.start("a", usersWith(build))).Changed() {
				accepted = append(accepted, build)
			}
		}
		record := c.topo.Table("users")
		c.deploy(accepted...)
		if c.topo.Table("users") != record {
			t.Fatalf("a restart has changed the record from %v to %v", record, c.topo.Table("users"))
		}
	})
}
