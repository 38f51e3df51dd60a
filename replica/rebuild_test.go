package replica

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/topology"
)

const rebuildKeys = 30

// rebuildLab is a cluster whose nodes have keys both in their logs and in their storage.
type rebuildLab struct{ *lab[*Table[string]] }

func runRebuild(t *testing.T, nodes, replicas int, test func(l rebuildLab)) {
	runRebuildWith(t, nodes, replicas, declareSmallNotes, test)
}

func runRebuildWith(
	t *testing.T, nodes, replicas int, declare func(*clusterkit.ClusterKit) *Table[string], test func(l rebuildLab),
) {
	t.Parallel()
	adjust := func(o *clusterkit.Options) { o.Config.ReplicationFactor = replicas }
	runLabWith(t, nodes, false, adjust, declare, func(running *lab[*Table[string]]) {
		l := rebuildLab{running}
		l.Await(3*time.Minute, "every node is a primary", func() bool {
			primaries := make(map[string]bool)
			for _, p := range l.Running()[1].Kit.Snapshot().Partitions {
				primaries[p.Primary] = true
			}
			return len(primaries) == nodes
		})
		l.Healthy()
		for i := range rebuildKeys {
			must(l.T, l.Running()[1].App.Set(l.T.Context(), fmt.Sprint(i), "value"))
		}
		for _, n := range l.Running() {
			must(l.T, n.App.service.Server().Storage().Flush(l.T.Context()))
		}
		test(l)
	})
}

// storeFault damages the files of a store that match a pattern.
type storeFault struct {
	pattern string
	apply   func(path string) error
	// named is the part of a path that the error must contain.
	named string
}

func overwriteFile(path string) error { return os.WriteFile(path, []byte("damaged\n"), 0o600) }

func halveFile(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	return os.Truncate(path, info.Size()/2)
}

// flipByteAt returns a function that changes one byte of a file. A negative offset counts from the end.
func flipByteAt(offset int) func(string) error {
	return func(path string) error {
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		content[(offset+len(content))%len(content)] ^= 0x40
		return os.WriteFile(path, content, 0o600)
	}
}

var storeFaults = map[string]storeFault{
	"no store":           {".", os.RemoveAll, "segment-0.wal"},
	"no log":             {"wal", os.RemoveAll, "segment-0.wal"},
	"no segment":         {"wal/segment-1.wal", os.Remove, "segment-1.wal"},
	"short segment":      {"wal/segment-0.wal", halveFile, "segment-0.wal"},
	"damaged batch":      {"wal/segment-0.wal", flipByteAt(530), "segment-0.wal"},
	"damaged format":     {"format", flipByteAt(0), "format"},
	"no storage":         {"data", os.RemoveAll, "marker.manifest"},
	"no manifest marker": {"data/marker.manifest.*", os.Remove, "marker.manifest"},
	"no format marker":   {"data/marker.format-version.*", os.Remove, "marker.format-version"},
	"no manifest":        {"data/MANIFEST-*", os.Remove, "MANIFEST-"},
	"short manifest":     {"data/MANIFEST-*", halveFile, "MANIFEST-"},
	"damaged manifest":   {"data/MANIFEST-*", flipByteAt(-1), "MANIFEST-"},
	"damaged options":    {"data/OPTIONS-*", overwriteFile, "OPTIONS-"},
	"no sstable":         {"data/*.sst", os.Remove, ".sst"},
	"short sstable":      {"data/*.sst", halveFile, ".sst"},
}

func (l rebuildLab) breakStore(node int, fault string) {
	l.T.Helper()
	paths, err := filepath.Glob(filepath.Join(server.Dir(l.Dir(node)), storeFaults[fault].pattern))
	if len(paths) == 0 {
		l.T.Fatalf("%s: no file matches (%v)", fault, err)
	}
	for _, path := range paths {
		must(l.T, storeFaults[fault].apply(path))
	}
}

// storedFiles returns the files of a node's stores that are not empty.
func (l rebuildLab) storedFiles(node int) map[string]string {
	files := readTree(l.T, l.Dir(node))
	maps.DeleteFunc(files, func(path, content string) bool {
		return content == "" || !strings.HasPrefix(path, "replica")
	})
	return files
}

func (l rebuildLab) hasSetAsideStore(node int) bool {
	dir, _ := server.SetAsideDirs(l.Dir(node))
	_, err := os.Stat(dir)
	return !errors.Is(err, fs.ErrNotExist)
}

// awaitKeys waits until the node's own storage has all keys.
func (l rebuildLab) awaitKeys(node int) {
	l.T.Helper()
	l.Healthy()
	l.Await(time.Minute, "the node has all keys", func() bool {
		counts, err := l.Running()[node].App.service.CountKeys(l.T.Context(), "notes")
		total := 0
		for _, count := range counts {
			total += count
		}
		return err == nil && total == rebuildKeys
	})
}

// cutPower crashes all nodes, and waits until they have closed their files.
func (l rebuildLab) cutPower() {
	nodes := l.Running()
	for i := range nodes {
		l.Crash(i)
	}
	for _, n := range nodes {
		<-n.Kit.Done()
	}
}

// startTogether starts the first count nodes concurrently, and returns their errors in order.
func (l rebuildLab) startTogether(count int) []error {
	errs := make([]error, count)
	var starts sync.WaitGroup
	for i := range errs {
		starts.Go(func() { errs[i] = l.Try(i + 1) })
	}
	starts.Wait()
	return errs
}

func TestStart_RebuildsAStoreThatCannotBeOpened(t *testing.T) {
	t.Parallel()
	for fault := range storeFaults {
		t.Run(fault, func(t *testing.T) {
			runRebuild(t, 3, 3, func(l rebuildLab) {
				uuid := raftState(l.Running()[1].Kit).Node("node-3").UUID
				l.Stop(3)
				l.breakStore(3, fault)
				l.Start(3)
				l.awaitKeys(3)
				n := raftState(l.Running()[1].Kit).Node("node-3")
				if n.UUID != uuid || n.DamageFound != 6 || n.DamageRepaired != 6 {
					l.T.Errorf("got %+v, want the old identity and 6 repairs", n)
				}
				identity, err := os.ReadFile(filepath.Join(l.Dir(3), "identity.json"))
				if err != nil || !strings.Contains(string(identity), `"cluster_name": "lab"`) {
					l.T.Errorf("got the identity %s, %v; want the cluster's name in it", identity, err)
				}
				if len(l.Logged("cannot be opened", storeFaults[fault].named)) == 0 {
					l.T.Error("the log does not name the file")
				}
				if lines := l.Logged("honors fsync"); len(lines) > 0 {
					l.T.Errorf("the primaries blame the disk for the empty store: %s", lines[0])
				}
				if fault != "no store" && !l.hasSetAsideStore(3) {
					l.T.Error("the store was not set aside")
				}
			})
		})
	}
}

func TestStart_KeepsTheOnlyStoreUntouched(t *testing.T) {
	runRebuild(t, 1, 1, func(l rebuildLab) {
		l.Stop(1)
		dir, intact := server.Dir(l.Dir(1)), l.T.TempDir()
		must(l.T, os.CopyFS(intact, os.DirFS(dir)))
		for name, fault := range storeFaults {
			l.breakStore(1, name)
			before := l.storedFiles(1)
			err := l.Try(1)
			for _, text := range []string{fault.named, "no other node has an in-sync replica", "restore the files"} {
				wantErrorText(l.T, err, text)
			}
			if !maps.Equal(before, l.storedFiles(1)) {
				l.T.Errorf("%s: Start has changed the store", name)
			}
			must(l.T, os.RemoveAll(dir))
			must(l.T, os.CopyFS(dir, os.DirFS(intact)))
		}
		// These files hold no data, so the store opens without them.
		options, err := filepath.Glob(filepath.Join(dir, "data", "OPTIONS-*"))
		must(l.T, err)
		must(l.T, errors.Join(os.Remove(options[0]), os.Remove(filepath.Join(dir, "format"))))
		must(l.T, flipByteAt(0)(filepath.Join(dir, "seal")))
		l.Start(1)
		l.awaitKeys(1)
	})
}

func TestStart_NoticesAnOlderCopyOfTheStorage(t *testing.T) {
	runRebuild(t, 1, 1, func(l rebuildLab) {
		l.Stop(1)
		dir, older := filepath.Join(server.Dir(l.Dir(1)), "data"), l.T.TempDir()
		must(l.T, os.CopyFS(older, os.DirFS(dir)))
		l.Start(1)
		notes := l.Running()[1].App
		must(l.T, notes.Set(l.T.Context(), "new", "value"))
		must(l.T, notes.service.Server().Storage().Flush(l.T.Context()))
		l.Stop(1)
		must(l.T, os.RemoveAll(dir))
		must(l.T, os.CopyFS(dir, os.DirFS(older)))
		wantErrorText(l.T, l.Try(1), "MANIFEST-")
	})
}

func TestStart_RebuildsAMajorityAfterAPowerFailure(t *testing.T) {
	runRebuild(t, 3, 3, func(l rebuildLab) {
		l.cutPower()
		l.breakStore(1, "damaged batch")
		l.breakStore(2, "no manifest")
		must(l.T, errors.Join(l.startTogether(3)...))
		l.awaitKeys(1)
		l.awaitKeys(2)
	})
}

func TestStart_RebuildsWhenItsVoteIsNeeded(t *testing.T) {
	runRebuild(t, 3, 3, func(l rebuildLab) {
		l.cutPower()
		l.breakStore(1, "no sstable")
		must(l.T, errors.Join(l.startTogether(2)...))
		// One disk cannot prove that it is the newest, so the election waits for node-3 or for an operator.
		node := l.Running()[2].Kit
		l.Await(time.Minute, "the partitions wait only for node-3", func() bool {
			waiting := node.Health().Find(topology.ProblemOffline)
			hasReturned := node.Snapshot().Active("node-1") // A registration during the promotion would refuse it.
			return hasReturned && len(waiting) == 1 && strings.Contains(waiting[0].Message, " for node-3, down since")
		})
		must(l.T, node.Admin().PromoteReplica(l.T.Context(), "node-2"))
		l.awaitKeys(1)
	})
}

func TestStart_RefusesWhenAllStoresAreBroken(t *testing.T) {
	runRebuild(t, 3, 3, func(l rebuildLab) {
		l.cutPower()
		for node := 1; node <= 3; node++ {
			l.breakStore(node, "damaged batch")
		}
		for i, err := range l.startTogether(3) {
			wantErrorText(l.T, err, "segment-0.wal")
			if l.hasSetAsideStore(i + 1) {
				l.T.Errorf("node-%d has set its store aside", i+1)
			}
		}
		l.breakStore(2, "damaged batch") // The second flip restores the file.
		must(l.T, errors.Join(l.startTogether(3)...))
		l.awaitKeys(1)
		l.awaitKeys(3)
	})
}

func TestStart_RebuildsAfterTheOperatorAcceptsTheLoss(t *testing.T) {
	runRebuild(t, 3, 1, func(l rebuildLab) {
		l.cutPower()
		l.breakStore(3, "no segment")
		must(l.T, errors.Join(l.startTogether(2)...))
		wantErrorText(l.T, l.Try(3), "clusterkit remove node-3 --force")
		must(l.T, l.Running()[1].Kit.Admin().RemoveNode(l.T.Context(), "node-3", true))
		l.Start(3)
		l.Healthy()
		for i := range rebuildKeys {
			must(l.T, l.Running()[3].App.Set(l.T.Context(), fmt.Sprint(i), "again"))
		}
	})
}

func TestRebuild_DeletesTheOldStoreAfterTheRetention(t *testing.T) {
	retention := inputSize(server.SetAsideRetention, 30*time.Second)
	declare := func(node *clusterkit.ClusterKit) *Table[string] {
		notes := declareSmallNotes(node)
		if retention != server.SetAsideRetention {
			notes.service.AdjustServer(func(config *server.Config) { config.SetAsideRetention = retention })
		}
		return notes
	}
	runRebuildWith(t, 3, 3, declare, func(l rebuildLab) {
		must(l.T, l.Running()[3].Kit.PrepareRestart(l.T.Context(), time.Minute))
		l.Stop(3)
		l.breakStore(3, "no segment")
		l.Start(3)
		started := time.Now()
		l.Await(2*retention, "the old store is deleted", func() bool { return !l.hasSetAsideStore(3) })
		if kept := time.Since(started); kept < retention-5*time.Second {
			l.T.Errorf("the old store was deleted after %v", kept)
		}
		l.awaitKeys(3)
	})
}
