package raftstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/version"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/raftstore/recovery"
)

// futureVersion is the first cluster version that this build does not support.
var futureVersion = version.Cluster().Max + 1

// wantIncompatible checks that err refuses futureVersion, with both versions and the way forward.
func wantIncompatible(t *testing.T, err error) {
	t.Helper()
	wantError(t, err, fmt.Sprint("version ", futureVersion), fmt.Sprint("supports ", version.Cluster()),
		"use a newer release", "keep the DataDir")
	if !errors.Is(err, topology.ErrIncompatibleVersion) {
		t.Errorf("got %v, want ErrIncompatibleVersion", err)
	}
}

func TestReadIdentity_RefusesNewerClusterVersionUnchanged(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), identityFile)
	content := fmt.Sprintf(`{"format":12,"cluster_version":%d,"field_of_that_version":true}`, futureVersion)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	_, err := loadAndClose(t, filepath.Dir(path), "node-1")
	wantIncompatible(t, err)
	if after, err := os.ReadFile(path); err != nil || string(after) != content {
		t.Errorf("the file is now %q, %v; want it unchanged", after, err)
	}
}

// storeEntry and storeSnapshot pass data of the given cluster version to a member's storage, as Raft does.
func storeEntry(m *member, clusterVersion int) error {
	m.store.health.SetRunning(false) // The failure must not exit the test's goroutine.
	entry := &raft.Log{Index: 1, Term: 1, Type: raft.LogCommand, Data: []byte{byte(clusterVersion)}}
	return m.store.disk.StoreLog(entry)
}

func storeSnapshot(m *member, clusterVersion int) error {
	sink, err := m.store.snapshots.Create(raft.SnapshotVersionMax, 1, 1, raft.Configuration{}, 1, nil)
	if err != nil {
		return err
	}
	if _, err := sink.Write([]byte{byte(clusterVersion)}); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

func TestStorage_AdoptsClusterVersionOfNewData(t *testing.T) {
	t.Parallel()
	for name, store := range map[string]func(*member, int) error{"entry": storeEntry, "snapshot": storeSnapshot} {
		t.Run(name+" of a supported version", func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				m := newMember(t, newMemNet(), "node-1")
				m.start()
				if err := store(m, version.Cluster().Max); err != nil {
					t.Error(err)
				}
				m.crash()
				id, err := loadAndClose(t, m.dir, m.name)
				if err != nil {
					t.Fatal(err)
				}
				if id.ClusterVersion() != version.Cluster().Max {
					t.Errorf("the DataDir records version %d, want %d", id.ClusterVersion(), version.Cluster().Max)
				}
			})
		})
		t.Run(name+" of a newer version", func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				m := newMember(t, newMemNet(), "node-1")
				m.start()
				defer m.crash()
				wantIncompatible(t, store(m, futureVersion))
				m.crash()
				m.start()
				if m.store.LastIndex() != 0 || m.id.ClusterVersion() != 0 {
					t.Errorf("got last index %d and cluster version %d, want nothing stored",
						m.store.LastIndex(), m.id.ClusterVersion())
				}
			})
		})
	}
}

func TestRaft_DoesNotStoreEntryOfNewerVersion(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		m := newCluster(t, 1, tuning{}).leader()
		before := m.store.LastIndex()
		m.store.raft.Apply([]byte{byte(futureVersion)}, 0)
		<-m.store.health.Context().Done()
		wantIncompatible(t, m.store.Err())
		m.crash()
		if after := readState(t, m.dir).LastIndex; after != before {
			t.Errorf("the log grew from index %d to %d", before, after)
		}
	})
}

// A node can be rolled back while its record still names the newer release. The cluster may then raise its version.
func TestApply_UnsupportedClusterVersionStopsNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		m := newCluster(t, 1, tuning{}).leader()
		record := m.node()
		record.MaxClusterVersion = futureVersion
		raise := fsm.Entry{Commands: []fsm.Command{
			fsm.RegisterNode{Node: record}, fsm.RaiseClusterVersion{To: futureVersion},
		}}
		if _, err := m.store.Commit(t.Context(), raise); err == nil {
			t.Fatal("the node applied a cluster version that it does not support")
		}
		wantIncompatible(t, m.store.Err())
		published, stored := m.store.Topology().ClusterVersion, m.id.ClusterVersion()
		if want := version.FirstCluster; published != want || stored != want {
			t.Errorf("the node published version %d and stored %d, want %d", published, stored, want)
		}
		m.crash()

		_, err := recovery.OpenStopped(m.dir, m.name)
		wantIncompatible(t, err)
	})
}
