package disk

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/filemode"
	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// beginRun reads an identity and increments its incarnation, as a starting node does.
func beginRun(dir, nodeID string) (*Identity, error) {
	id, err := ReadIdentity(dir, nodeID)
	if err != nil {
		return nil, err
	}
	if err := id.BeginRun(); err != nil {
		return nil, errors.Join(err, id.Close())
	}
	return id, nil
}

// loadAndClose loads or creates an identity, and releases the DataDir again.
func loadAndClose(t *testing.T, dir, node string) (*Identity, error) {
	t.Helper()
	id, err := beginRun(dir, node)
	if err == nil {
		err = id.Close()
	}
	return id, err
}

// wantError checks that err is not nil and contains all the given substrings.
func wantError(t *testing.T, err error, parts ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("got no error, want one that contains %q", parts)
	}
	for _, p := range parts {
		if !strings.Contains(err.Error(), p) {
			t.Errorf("error %q does not contain %q", err, p)
		}
	}
}

func TestReadIdentity_IncrementsIncarnation(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "data")
	var uuid string
	for i := uint64(1); i <= 3; i++ {
		id, err := loadAndClose(t, dir, "node-1")
		if err != nil {
			t.Fatal(err)
		}
		if uuid == "" {
			uuid = id.UUID()
		}
		if id.Incarnation() != i || id.UUID() != uuid || len(uuid) != 36 {
			t.Errorf("start %d: incarnation %d, uuid %s after %s", i, id.Incarnation(), id.UUID(), uuid)
		}
	}
	other, err := loadAndClose(t, filepath.Join(t.TempDir(), "data"), "node-1")
	if err != nil || other.UUID() == uuid {
		t.Errorf("another DataDir: got UUID %s, %v; want a different UUID", other.UUID(), err)
	}
	filemode.WantPrivate(t, dir)
}

func TestReadIdentity_RejectsInvalidDataDir(t *testing.T) {
	t.Parallel()
	dirWithIdentity := func(t *testing.T) string {
		dir := t.TempDir()
		if _, err := loadAndClose(t, dir, "node-1"); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	write := func(t *testing.T, dir, name, content string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Run("another node", func(t *testing.T) {
		t.Parallel()
		_, err := loadAndClose(t, dirWithIdentity(t), "node-2")
		wantError(t, err, `"node-1"`, `"node-2"`, "own DataDir")
	})
	t.Run("no node id", func(t *testing.T) {
		t.Parallel()
		_, err := loadAndClose(t, t.TempDir(), "")
		wantError(t, err, "NodeID")
	})
	t.Run("damaged", func(t *testing.T) {
		t.Parallel()
		dir := dirWithIdentity(t)
		write(t, dir, IdentityFile, `{"format":12,"uu`)
		_, err := loadAndClose(t, dir, "node-1")
		wantError(t, err, IdentityFile, "damaged", "aside")
	})
	t.Run("newer format", func(t *testing.T) {
		t.Parallel()
		dir := dirWithIdentity(t)
		write(t, dir, IdentityFile, `{"format":13,"uuid":"u","node_id":"node-1"}`)
		_, err := loadAndClose(t, dir, "node-1")
		wantError(t, err, "format 13", "supports 12", "newer release")
	})
	t.Run("log without identity", func(t *testing.T) {
		t.Parallel()
		dir := t.TempDir()
		write(t, dir, LogFile, "something")
		_, err := loadAndClose(t, dir, "node-1")
		wantError(t, err, LogFile, IdentityFile, "aside")
	})
	t.Run("held by another process", func(t *testing.T) {
		t.Parallel()
		dir := t.TempDir()
		id, err := beginRun(dir, "node-1")
		if err != nil {
			t.Fatal(err)
		}
		_, err = beginRun(dir, "node-1")
		wantError(t, err, "another process", "DataDir")
		if err := id.Close(); err != nil {
			t.Fatal(err)
		}
		if again, err := loadAndClose(t, dir, "node-1"); err != nil || again.Incarnation() != 2 {
			t.Errorf("got incarnation %d, %v; want 2, because a rejected start does not count",
				again.Incarnation(), err)
		}
	})
	t.Run("not a directory", func(t *testing.T) {
		t.Parallel()
		dir := t.TempDir()
		write(t, dir, "file", "x")
		_, err := loadAndClose(t, filepath.Join(dir, "file"), "node-1")
		wantError(t, err, "DataDir", "file")
	})
}

func TestIdentity_BindsToOneCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	id, err := beginRun(dir, "node-1")
	if err != nil {
		t.Fatal(err)
	}
	id.ExpectCluster("c-0")
	if err := id.Close(); err != nil || id.ClusterID() != "c-0" {
		t.Fatalf("got cluster ID %q, %v; want c-0", id.ClusterID(), err)
	}
	id, err = beginRun(dir, "node-1")
	if err != nil || id.ClusterID() != "" {
		t.Fatalf("got cluster ID %q, %v; want the unverified ID not to be stored", id.ClusterID(), err)
	}
	for range 2 {
		if err := id.SetCluster("c-1", "shop"); err != nil {
			t.Fatal(err)
		}
	}
	id.ExpectCluster("c-0")
	if id.ClusterID() != "c-1" {
		t.Errorf("got cluster ID %s, want the bound ID c-1", id.ClusterID())
	}
	wantError(t, id.SetCluster("c-2", "other"), "c-1", "c-2", dir, "another, empty DataDir")
	if err := id.Close(); err != nil {
		t.Fatal(err)
	}
	id, err = loadAndClose(t, dir, "node-1")
	if err != nil || id.ClusterID() != "c-1" || id.ClusterName() != "shop" {
		t.Errorf("after a restart: got %q, %q, %v; want c-1 and shop", id.ClusterID(), id.ClusterName(), err)
	}
}

func TestReadIdentity_ReadsTheGoldenFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	copyFile(t, filepath.Join("testdata", "identity-12.json"), filepath.Join(dir, IdentityFile))
	id, err := loadAndClose(t, dir, "node-7")
	if err != nil {
		t.Fatal(err)
	}
	if id.UUID() != "6f1c2a8e-0d3b-4f57-9c1e-2b7a5d9e4c10" || id.ClusterID() != "c-1" || id.Incarnation() != 42 {
		t.Errorf("got UUID %s, cluster %s, incarnation %d; want the values in the fixture",
			id.UUID(), id.ClusterID(), id.Incarnation())
	}
}

func TestReadIdentity_RefusesAnOlderDataDirWithTheWayThroughABackup(t *testing.T) {
	t.Parallel()
	for format, cluster := range map[string]string{"2": "1", "11": "10"} {
		dir := t.TempDir()
		copyFile(t, filepath.Join("testdata", "identity-"+format+".json"), filepath.Join(dir, IdentityFile))
		_, err := loadAndClose(t, dir, "node-7")
		wantError(t, err, "has cluster version "+cluster+",", "clusterkit backup", "clusterkit restore")
		if !errors.Is(err, topology.ErrIncompatibleVersion) {
			t.Errorf("format %s: got %v, want ErrIncompatibleVersion", format, err)
		}
	}
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	b, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, b, 0o600); err != nil {
		t.Fatal(err)
	}
}
