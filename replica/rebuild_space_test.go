package replica

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
)

// oneStoreDisk is full while it holds a damaged store.
type oneStoreDisk struct {
	vfs.FS
	setAside string
}

func (d oneStoreDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if _, err := os.Stat(d.setAside); err == nil {
		return vfs.DiskUsage{TotalBytes: 1 << 30, UsedBytes: 1 << 30}, nil
	}
	return vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: 1 << 30}, nil
}

// runOnSmallDisks stores a value under all keys, stops node 3, and breaks its store.
func runOnSmallDisks(t *testing.T, test func(l rebuildLab)) {
	t.Parallel()
	setup := func(node *clusterkit.ClusterKit) *Table[string] {
		notes := declareSmallNotes(node)
		notes.service.AdjustServer(func(config *server.Config) {
			setAside, _ := server.SetAsideDirs(config.Options.DataDir)
			config.Storage.FS = oneStoreDisk{FS: vfs.Default, setAside: setAside}
		})
		return notes
	}
	runLab(t, 3, false, setup, func(running *lab[*Table[string]]) {
		l := rebuildLab{running}
		// Each value fills a block, so that the block cache has no intact copy of most of them.
		value := "intact" + strings.Repeat(".", 8<<10)
		for i := range rebuildKeys {
			must(l.T, l.Running()[1].App.Set(l.T.Context(), fmt.Sprint(i), value))
		}
		for node, n := range l.Running() {
			l.awaitKeys(node)
			must(l.T, n.App.service.Server().Storage().Flush(l.T.Context()))
		}
		l.Stop(3)
		l.breakStore(3, "no segment")
		test(l)
	})
}

// runAfterOutages calls runOnSmallDisks twice. In the long outage, an operator has drained node 3.
func runAfterOutages(t *testing.T, test func(l rebuildLab)) {
	t.Parallel()
	t.Run("short outage", func(t *testing.T) { runOnSmallDisks(t, test) })
	t.Run("long outage", func(t *testing.T) {
		runOnSmallDisks(t, func(l rebuildLab) {
			admin := l.Running()[1].Kit.Admin()
			must(l.T, admin.Drain(l.T.Context(), "node-3", nil))
			must(l.T, admin.Uncordon(l.T.Context(), "node-3"))
			test(l)
		})
	})
}

func TestRebuild_MakesRoomForTheNewStore(t *testing.T) {
	runAfterOutages(t, func(l rebuildLab) {
		l.Start(3)
		l.awaitKeys(3)
	})
}

func TestRebuild_KeepsTheOldStoreIfTheSourcesHaveUndiscoveredDamage(t *testing.T) {
	runAfterOutages(t, func(l rebuildLab) {
		for node := range l.Running() {
			paths, err := filepath.Glob(filepath.Join(server.Dir(l.Dir(node)), "data", "*.sst"))
			must(l.T, err)
			for _, path := range paths {
				content, err := os.ReadFile(path)
				must(l.T, err)
				file, err := os.OpenFile(path, os.O_WRONLY, 0)
				must(l.T, err)
				_, err = file.Write(bytes.ReplaceAll(content, []byte("intact"), []byte("Intact")))
				must(l.T, errors.Join(err, file.Close()))
			}
		}
		l.Start(3)
		l.Await(time.Minute, "the verification finds the damage", func() bool {
			return len(l.Logged("has no room", "unreadable data")) > 0
		})
		if !l.hasSetAsideStore(3) {
			l.T.Error("the node has deleted the old store")
		}
	})
}

// constantDisk always has the same free space.
type constantDisk struct{ vfs.FS }

func (constantDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 4 << 30, AvailBytes: 1 << 30}, nil
}

func TestRebuild_CountsTheOldStoreAsCapacityWhileItExists(t *testing.T) {
	t.Parallel()
	setup := func(node *clusterkit.ClusterKit) *Table[string] {
		notes := declareSmallNotes(node)
		notes.service.AdjustServer(func(config *server.Config) { config.Storage.FS = constantDisk{vfs.Default} })
		return notes
	}
	runLab(t, 3, false, setup, func(running *lab[*Table[string]]) {
		l := rebuildLab{running}
		capacity := func() int64 { return raftState(l.Running()[1].Kit).Node("node-3").CapacityBytes }
		l.Stop(3)
		l.breakStore(3, "no segment")
		sparseFile := filepath.Join(server.Dir(l.Dir(3)), "data", "sparse")
		must(l.T, os.WriteFile(sparseFile, nil, 0o600))
		must(l.T, os.Truncate(sparseFile, 2<<30))
		l.Start(3)
		l.Await(time.Minute, "the capacity includes the old store", func() bool { return capacity() > 2<<30 })

		setAside, _ := server.SetAsideDirs(l.Dir(3))
		must(l.T, os.RemoveAll(setAside))
		l.Await(time.Minute, "the capacity omits the old store", func() bool { return capacity() < 1<<30 })
	})
}
