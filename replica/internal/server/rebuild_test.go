package server

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
)

func TestIsDamage_ExcludesFaultsOfTheEnvironment(t *testing.T) {
	for _, test := range []struct {
		err  error
		want bool
	}{
		{&kv.DamageError{Err: fs.ErrNotExist}, true},
		{&fs.PathError{Op: "read", Err: syscall.EIO}, true},
		{&fs.PathError{Op: "write", Err: syscall.EIO}, false},
		{&fs.PathError{Op: "write", Err: syscall.ENOSPC}, false},
		{&fs.PathError{Op: "lock", Err: syscall.EAGAIN}, false},
		{&kv.DamageError{Err: fs.ErrPermission}, false},
		{&kv.DamageError{Err: version.ErrIncompatible}, false},
	} {
		if got := isDamage(test.err); got != test.want {
			t.Errorf("%v: got %v, want %v", test.err, got, test.want)
		}
	}
}

func TestSetAside_KeepsTheFirstAndTheLatestStore(t *testing.T) {
	dataDir := t.TempDir()
	for _, name := range []string{"first", "second", "third"} {
		createErr := os.MkdirAll(filepath.Join(Dir(dataDir), name), 0o700)
		_, err := setAside(dataDir)
		_, repeatErr := setAside(dataDir) // as after a crash that follows the rename
		if err := errors.Join(createErr, err, repeatErr); err != nil {
			t.Fatal(err)
		}
	}
	first, latest := SetAsideDirs(dataDir)
	kept, err := filepath.Glob(filepath.Join(dataDir, "*", "*"))
	if len(kept) != 2 || kept[0] != filepath.Join(first, "first") || kept[1] != filepath.Join(latest, "third") {
		t.Errorf("got %v, %v", kept, err)
	}
}

func TestNeedForSetAsideStore_UntilEveryPartitionIsSafe(t *testing.T) {
	for name, change := range map[string]func(*topology.Partition){
		"copying": func(p *topology.Partition) { p.Replicas[1].Integrity = topology.IntegrityRebuilding },
		"offline": func(p *topology.Partition) { p.Primary = "" },
		"damaged": func(p *topology.Partition) { p.Replicas[0].Integrity = topology.IntegrityDamaged },
	} {
		p := &topology.Partition{Primary: "a", Replicas: []topology.Replica{
			{Node: "a", State: topology.ReplicaInSync}, {Node: "b", State: topology.ReplicaLearner},
		}}
		cluster := &topology.Topology{Partitions: []*topology.Partition{p}}
		before := needForSetAsideStore(cluster, "b")
		change(p)
		want := setAsideRequired
		if name == "copying" {
			want = setAsideUnproven
		}
		if after := needForSetAsideStore(cluster, "b"); before != setAsideObsolete || after != want {
			t.Errorf("%s: got %v before and %v after the change", name, before, after)
		}
	}
}

func TestNeedForSetAsideStore_WithoutTheRebuildingFlag(t *testing.T) {
	for name, test := range map[string]struct {
		replicationFactor int
		own               []topology.Replica
		want              setAsideNeed
	}{
		"unassigned":    {2, nil, setAsideUnproven},
		"copying":       {2, []topology.Replica{{Node: "b", State: topology.ReplicaLearner}}, setAsideUnproven},
		"replaced":      {1, nil, setAsideObsolete},
		"too few nodes": {3, []topology.Replica{{Node: "b", State: topology.ReplicaInSync}}, setAsideObsolete},
	} {
		replicas := append([]topology.Replica{{Node: "a", State: topology.ReplicaInSync}}, test.own...)
		cluster := &topology.Topology{
			Config:     topology.Config{ReplicationFactor: test.replicationFactor},
			Nodes:      []*topology.Node{{ID: "a", State: topology.NodeActive}, {ID: "b", State: topology.NodeActive}},
			Partitions: []*topology.Partition{{Primary: "a", Replicas: replicas}},
		}
		if got := needForSetAsideStore(cluster, "b"); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
