package fsm

import "testing"

func TestMismatch_SurvivesAFailoverAndIsFenced(t *testing.T) {
	c := newDamageCluster(t)
	c.apply(MarkMismatch{Epoch: 1, Mismatch: true})
	c.apply(FailNode{Node: "n0", UUID: "n0", Incarnation: 1})
	c.apply(MarkMismatch{Epoch: 1})
	c.apply(MarkMismatch{Partition: -1})
	if !c.topo.Partitions[0].Mismatch {
		t.Fatal("the failover or the former primary has cleared the flag")
	}
	c.apply(MarkMismatch{Epoch: c.topo.Partitions[0].Epoch})
	if c.topo.Partitions[0].Mismatch {
		t.Error("the new primary cannot clear the flag")
	}
}
