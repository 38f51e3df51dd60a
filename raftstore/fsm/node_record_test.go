package fsm

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// A registration replaces a node's whole record. The author of a new field must therefore decide whether the node may
// set it, and whether it survives a restart.
func TestNewNodeRecord_KeepsOnlyWhatANodeMayDeclare(t *testing.T) {
	t.Parallel()
	declared := strings.Fields(`ID UUID Incarnation Name IP RaftAddr GossipAddr Zone Weight ForwardOnly NonVoter
		Services HasTables Tables Workloads Storage Hooks StoreGeneration ReportsPositions RideThrough
		StoreUsesWrite RoleChangeTimeout Release MinClusterVersion MaxClusterVersion`)
	computedByRegister := []string{"MachineVersions", "MissingFields", "Newcomer"}

	var request topology.Node
	requested := reflect.ValueOf(&request).Elem()
	setNonZero(requested)
	for field, stored := range reflect.ValueOf(*new(draft).newNodeRecord(request)).Fields() {
		if slices.Contains(computedByRegister, field.Name) {
			continue
		}
		isKept := reflect.DeepEqual(stored.Interface(), requested.FieldByName(field.Name).Interface())
		if isKept != slices.Contains(declared, field.Name) {
			t.Errorf("a node can set Node.%s: %t. If it should, list the field here. If not, reset it in "+
				"newNodeRecord, and copy it in inheritOverrides if it must survive a restart", field.Name, isKept)
		}
	}

	firstDerived, _ := requested.Type().FieldByName("State")
	for field := range requested.Type().Fields() {
		isFromProcess := slices.Contains(declared, field.Name) ||
			field.Name == "MachineVersions" || field.Name == "MissingFields" || field.Name == "TablesOnDisk"
		if isInFirstSection := field.Index[0] < firstDerived.Index[0]; isInFirstSection != isFromProcess {
			t.Errorf("Node.%s is in the wrong section: put the fields of a registration, and only those, before State",
				field.Name)
		}
	}
}

// setNonZero gives v, or each of its fields, a value other than its zero value.
func setNonZero(v reflect.Value) {
	switch v.Kind() {
	case reflect.Struct:
		for _, field := range v.Fields() {
			setNonZero(field)
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("requested")
	default:
		v.Set(reflect.ValueOf(7).Convert(v.Type()))
	}
}

// A cluster shows a fault in this rule only in some orders of its goroutines, so it needs a test of its own.
func TestRegisterNode_MakesANewcomerOfANodeThatRestartsWithoutData(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name      string
		restarted topology.Node
		want      bool
	}{
		{"with its data", topology.Node{}, false},
		{"volatile", topology.Node{Storage: topology.StorageVolatile}, true},
		{"with an emptied store", topology.Node{StoreGeneration: 1}, true},
	} {
		// A third replica would add redundancy, which ends the mark immediately.
		c := newCheckedCluster(t, topology.Config{PartitionCount: 1, ReplicationFactor: 2}, 2)
		n := tc.restarted
		n.ID, n.UUID, n.Incarnation = "n1", "n1", 2
		c.apply(RegisterNode{Node: n})
		if got := c.topo.Node("n1").Newcomer; got != tc.want {
			t.Errorf("%s: Newcomer is %t, want %t", tc.name, got, tc.want)
		}
	}
}
