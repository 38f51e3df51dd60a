package fsm

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// fieldsCluster is a topology with one table, whose fields are all integers.
type fieldsCluster struct {
	t       *testing.T
	current *topology.Topology
}

func newFieldsCluster(t *testing.T, clusterVersion int) *fieldsCluster {
	c := &fieldsCluster{t: t, current: &topology.Topology{}}
	c.apply(Bootstrap{ClusterID: "c", Hash: "xxhash64", ClusterVersion: clusterVersion, Config: topology.Config{
		ClusterName: "test", PartitionCount: 1, ReplicationFactor: 1,
	}})
	return c
}

func (c *fieldsCluster) apply(command Command) {
	c.t.Helper()
	next, outcomes := Apply(c.current, c.current.Version+1, Entry{Commands: []Command{command}})
	if !outcomes[0].Changed() {
		c.t.Fatalf("got %+v for %+v", outcomes[0], command)
	}
	c.current = next
}

// start returns the registration of a new process.
func (c *fieldsCluster) start(id string, fields ...string) RegisterNode {
	kinds := map[string]string{"value": "struct", "value.ID": "string"}
	for _, field := range fields {
		kinds["value."+field] = "int64"
	}
	return RegisterNode{
		Tables: []TableDeclaration{{Name: "t", Format: topology.TableFormat{Codec: "cbor", Kinds: kinds}}},
		Node: topology.Node{
			ID: id, UUID: id, Incarnation: c.current.Version, Weight: 1, HasTables: true, Tables: []string{"t"},
			MinClusterVersion: 13, MaxClusterVersion: 14,
		},
	}
}

func TestAdmitTables_RefusesARenamedField(t *testing.T) {
	t.Parallel()
	for _, clusterVersion := range []int{13, 14} {
		c := newFieldsCluster(t, clusterVersion)
		expect := func(isAdmitted bool, fields ...string) {
			t.Helper()
			if err := c.start("a", fields...).AdmitTables(c.current); (err == nil) != isAdmitted {
				t.Errorf("version %d, %q: got %v, want admitted: %t", clusterVersion, fields, err, isAdmitted)
			}
		}
		c.apply(c.start("a", "Balance"))
		expect(false, "Cents")
		expect(true, "Balance", "Cents")

		c.apply(c.start("a", "Cents")) // Release 0.1.0 has admitted that.
		expect(true, "Cents")
		expect(true, "Balance")
		expect(false, "Euros")
		expect(true, "Balance", "Cents", "Visits")
		// Version 13 does not record that Balance is gone.
		expect(clusterVersion == 14, "Cents", "Visits")
		if clusterVersion == 13 && (c.current.FieldsAddedAt != 0 || c.current.Node("a").MissingFields != nil) {
			t.Errorf("version 13 has fields that release 0.1.0 lacks: %+v", c.current)
		}
	}
}

func TestRegisterNode_RecordsWhichFieldsTheMembersDeclare(t *testing.T) {
	t.Parallel()
	c := newFieldsCluster(t, topology.FieldsVersion)
	expect := func(step string, retired int, addsField bool) {
		t.Helper()
		got := c.current.RetiredFields("t")
		if len(got) != retired || (c.current.FieldsAddedAt == c.current.Version) != addsField {
			t.Errorf("%s: got %q and the index %d of %d", step, got, c.current.FieldsAddedAt, c.current.Version)
		}
	}
	old := c.start("a")
	c.apply(old)
	expect("first start", 0, false)
	c.apply(c.start("b", "Frozen"))
	expect("canary", 0, true)
	if HasCurrentFields(c.current, c.current.Node("a"), old.Tables) {
		t.Error("the old node need not register again")
	}
	c.apply(old)
	if !HasCurrentFields(c.current, c.current.Node("a"), old.Tables) {
		t.Error("the old node must register a third time")
	}
	c.apply(c.start("b", "Frozen"))
	expect("restart", 0, false)
	c.apply(c.start("b"))
	expect("rollback", 1, false)
	c.apply(c.start("b", "Frozen"))
	expect("second canary", 0, true)
}
