package matrix

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// archiver runs "clusterkit backup --follow" during one event, and checks the archive afterwards.
type archiver struct {
	world *world
	dir   string
	// before is the topology when the archiver started.
	before *clusterkit.Topology
	tap    *roundTap
	// stop ends the command, and returns its error.
	stop func() error
	// endedExports counts those that the command has reported as complete.
	endedExports atomic.Int64
	// abandonedExports counts the files of those that readdress has interrupted after their last byte.
	abandonedExports int
}

// startArchiver returns once the archiver has its full backup. It returns nil if the feature has no archiver.
func (w *world) startArchiver() *archiver {
	if !w.feature.hasArchiver {
		return nil
	}
	dir, err := os.MkdirTemp(filepath.Dir(w.cluster.DataDir(0)), "archive-") // That is in memory, where possible.
	panicOn(err)
	a := &archiver{world: w, dir: dir, before: w.topology(), tap: newRoundTap(w)}
	w.isHistoryBroken = false
	a.start()
	a.awaitMoment(time.Now())
	return a
}

func (a *archiver) start() {
	w := a.world
	client := w.adminClient()
	client.Dial = a.tap.dial
	observe := func(groups []string, attr slog.Attr) slog.Attr {
		if attr.Key == slog.MessageKey && attr.Value.String() == "an export has ended" {
			a.endedExports.Add(1)
		}
		return w.withTimeOfHistory(groups, attr)
	}
	logger := slog.New(slog.NewTextHandler(w.t.Output(), &slog.HandlerOptions{ReplaceAttr: observe}))
	ctx, cancel := context.WithCancel(w.t.Context())
	result := make(chan error, 1)
	go func() {
		result <- backup.Follow(ctx, client, backup.FollowOptions{Dir: a.dir, Now: time.Now, Logger: logger})
	}()
	stop := sync.OnceValue(func() error {
		cancel()
		return <-result
	})
	w.t.Cleanup(func() { _ = stop() }) // Only a test that has failed has not called it yet.
	a.stop = stop
}

// readdress restarts the archiver with the address of a running node, as its log advises. That is for an event which
// replaces all nodes between two rounds. In any other, the archiver must find the new nodes by itself.
// A nil archiver does nothing.
func (a *archiver) readdress() {
	if a != nil {
		a.world.must("backup --follow", a.stop())
		// An export ends only with the round after its file. The next process has to repeat one that has not ended.
		a.abandonedExports = a.exportFiles() - int(a.endedExports.Load())
		a.world.expect(a.abandonedExports == 0 || a.abandonedExports == 1, "at most one export was in progress")
		a.start()
	}
}

func (a *archiver) exportFiles() int {
	exports, err := filepath.Glob(filepath.Join(a.dir, "*.gz"))
	panicOn(err)
	return len(exports)
}

// withTimeOfHistory gives a line of a log the time that world.logf would.
func (w *world) withTimeOfHistory(_ []string, attr slog.Attr) slog.Attr {
	if attr.Key == slog.TimeKey {
		return slog.Duration("archiver", w.now())
	}
	return attr
}

// catchUp returns a moment that must have every write which was acknowledged before the call.
func (a *archiver) catchUp() time.Time {
	_, latest := a.awaitMoment(time.Now().Add(archive.MaxLoss))
	return latest
}

// awaitMoment waits until the newest moment that can be restored is no older than earliest.
func (a *archiver) awaitMoment(earliest time.Time) (index *archive.Index, latest time.Time) {
	a.world.await("the archiver has caught up", recoveryLimit, func() (err error) {
		if index, err = archive.Open(a.dir); err != nil {
			return err
		}
		if latest, err = index.Timeline().Latest(); err == nil && latest.Before(earliest) {
			return fmt.Errorf("its newest moment is %v old", time.Since(latest))
		}
		return err
	})
	return index, latest
}

// stopAndCheck ends the archiver, and checks its archive. No call may be in flight. A nil archiver does nothing.
func (a *archiver) stopAndCheck() {
	if a == nil {
		return
	}
	w := a.world
	a.catchUp()
	w.must("backup --follow", a.stop())
	index, err := archive.Open(a.dir)
	w.must("open the archive", err)
	latest, err := index.End()
	w.must("find the newest moment", err)
	moment, err := exportMoment(w.within(operationLimit), index, latest)
	w.must("merge the newest moment", err)

	a.expectNoSilentGap(moment)
	lost := a.lostPartitions()
	for _, p := range lost {
		w.expect(len(index.Timeline().Gaps) > 0 && isExportedSince(moment, p.Index, p.LossIndex),
			"the archiver has learned of the loss in %s", p.ID)
	}
	if len(lost) == 0 {
		a.expectNoNeedlessGap()
	}
	panicOn(os.RemoveAll(a.dir))
}

// expectNoSilentGap compares the newest moment with a new backup. The ledger shows that they do not both lack a write.
func (a *archiver) expectNoSilentGap(moment []*tablebackup.Chunk) {
	w := a.world
	fresh, err := readExport(w.backUp())
	w.must("read the backup", err)
	got, want := w.restoredRows(moment), w.restoredRows(fresh)
	for _, name := range slices.Concat(slices.Collect(maps.Keys(got)), slices.Collect(maps.Keys(want))) {
		if got[name] != want[name] {
			w.fatalf("the archiver has a silent gap: its archive has %.40q for %q in %q, and the cluster has %.40q",
				got[name], name.key, name.table, want[name])
		}
	}
	for _, key := range w.ledger.keys() {
		w.expect(got[rowName{"entries", key}] != "", "the archiver has the acknowledged key %s", key)
	}
}

// lostPartitions returns those that have reported a loss since the archiver started.
func (a *archiver) lostPartitions() (lost []*topology.Partition) {
	w := a.world
	for _, p := range attach.Of(w.cluster.Node(w.anyNode())).Topology().Partitions {
		if p.Index < len(a.before.Partitions) && p.Losses > a.before.Partitions[p.Index].Losses {
			lost = append(lost, p)
		}
	}
	return lost
}

// isExportedSince reports whether the tables of a partition come from an export with at least that topology version.
// The log of a partition does not show a loss, so an older export may have writes that the cluster no longer has.
func isExportedSince(moment []*tablebackup.Chunk, partition int, version uint64) bool {
	return slices.ContainsFunc(moment, func(chunk *tablebackup.Chunk) bool {
		return slices.ContainsFunc(chunk.Parts, func(part tablebackup.Part) bool {
			s := part.Snapshot
			return part.Last && s.Machine.Name == "" && s.Partition == partition && s.Version >= version
		})
	})
}

// expectNoNeedlessGap checks an event without a loss. The nodes must have sent all entries that a replica had, and the
// archiver must have made no export that it could do without.
func (a *archiver) expectNoNeedlessGap() {
	w, seen := a.world, a.tap.result()
	w.expect(seen.pages > 0, "the test has seen the responses to the archiver")
	if len(seen.needlessGaps) > 0 {
		w.fatalf("the archiver has a needless gap: %s", seen.needlessGaps[0])
	}
	hasStartedAgain := seen.interruptions > 0 || a.exportFiles()-a.abandonedExports > 1+seen.roundsWithGaps
	w.expect(!hasStartedAgain || w.isHistoryBroken,
		"the archiver starts again only after a loss, a split, a drop or a restore")
}

// exportMoment returns the chunks that "clusterkit restore --at" merges from the files of an archive.
func exportMoment(ctx context.Context, index *archive.Index, at time.Time) (chunks []*tablebackup.Chunk, _ error) {
	moment, err := index.Moment(ctx, at, nil)
	if err != nil {
		return nil, err
	}
	defer moment.Close()
	read := func(source archive.Source, visit func(*tablebackup.Chunk) error) error {
		return index.ReadSource(ctx, source, func(file io.Reader) error { return visitExport(file, visit) })
	}
	err = moment.Export(ctx, read, func(chunk *tablebackup.Chunk) error {
		chunks = append(chunks, chunk)
		return nil
	})
	return chunks, err
}
