package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/backup"
	"github.com/skshohagmiah/clusterkit/internal/backup/archive"
	"github.com/skshohagmiah/clusterkit/replica"
)

// newFollowedDepot returns a depot whose archive can restore the present.
func newFollowedDepot(t *testing.T, nodes int, prepare ...func(*depot)) *depot {
	d := newDepot(t, nodes, depotPartitions, prepare...)
	d.startArchiver()
	d.awaitArchive()
	return d
}

// set writes to stock, and returns a moment directly after that.
func (d *depot) set(key string, value int, options ...replica.WriteOption) time.Time {
	d.t.Helper()
	mustSucceed(d.t, d.app().stock.Set(d.t.Context(), key, value, options...))
	return d.mark()
}

// mark returns a moment that no write is close to.
func (d *depot) mark() time.Time {
	time.Sleep(50 * time.Millisecond)
	defer time.Sleep(50 * time.Millisecond)
	return d.now()
}

func (d *depot) mustRestore(dir string, at time.Time, flags restoreCmd) string {
	d.t.Helper()
	output, err := d.restore(dir, at, flags)
	mustSucceed(d.t, err)
	return output
}

func (d *depot) restoreLatest(dir string) error {
	command := restoreCmd{apiClient: d.client(), File: dir, At: timeFlag{isLatest: true}, Overwrite: true}
	_, err := execute(d.t.Context(), &command, "")
	return err
}

func (d *depot) mustClusterID() string {
	id, err := d.client().batch().PinCluster(d.t.Context())
	mustSucceed(d.t, err)
	return id
}

func (d *depot) wantStock(want map[string]int) {
	d.t.Helper()
	if got := scanAll(d.t, d.app().stock); !maps.Equal(got, want) {
		d.t.Fatalf("got the rows %v, want %v", got, want)
	}
}

// files returns the paths in the archive that have a suffix, oldest first.
func (d *depot) files(suffix string) []string {
	paths, err := filepath.Glob(filepath.Join(d.dir, "*"+suffix))
	mustSucceed(d.t, err)
	return paths
}

type listedChange struct {
	Time, Table, Key, Op, Transaction string
	Old, New                          *int
	Changes                           int
	line                              string
}

func (c listedChange) String() string {
	show := func(value *int) any {
		if value == nil {
			return "-"
		}
		return *value
	}
	return fmt.Sprintf("%s %s %v %v of %d", c.Op, c.Key, show(c.Old), show(c.New), c.Changes)
}

func (d *depot) listChanges(since, until time.Time, tables ...string) (changes []listedChange, stderr string, _ error) {
	var out, messages strings.Builder
	command := tableChangesCmd{
		Dir: d.dir, Tables: tables, Since: timeFlag{absolute: since}, Until: timeFlag{absolute: until},
	}
	err := command.Run(&env{ctx: d.t.Context(), stdout: &out, stderr: &messages, now: d.now})
	for line := range strings.Lines(out.String()) {
		change := listedChange{line: line}
		mustSucceed(d.t, json.Unmarshal([]byte(line), &change))
		changes = append(changes, change)
	}
	return changes, messages.String(), err
}

func TestArchive_AgesTTLsByThePartitionsClock(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newDepot(t, 3, depotPartitions)
		d.set("in the backup", 1, replica.WithTTL(time.Minute))
		d.set("expires", 2, replica.WithTTL(8*time.Second))
		d.startArchiver()
		d.awaitArchive()
		d.set("in the changes", 3, replica.WithTTL(time.Minute))
		time.Sleep(5 * time.Second)
		d.Kill(0, 1, 2) // The clocks stand still for longer than the TTLs.
		time.Sleep(2 * time.Minute)
		d.Restart(0, 1, 2)
		d.WaitHealthy()
		time.Sleep(10 * time.Second)
		want := make(map[string]time.Duration)
		for entry, err := range d.app().stock.Scan(t.Context(), "") {
			mustSucceed(t, err)
			want[entry.Key] = entry.TTL
		}
		at := d.now()
		d.awaitArchive()

		target := newDepot(t, 1, depotPartitions)
		began := time.Now()
		target.mustRestore(d.dir, at, restoreCmd{})
		target.wantStock(map[string]int{"in the backup": 1, "in the changes": 3})
		for key, remaining := range want {
			entry, err := target.app().stock.GetEntry(t.Context(), key)
			mustSucceed(t, err)
			if (entry.TTL - remaining).Abs() > time.Since(began)+200*time.Millisecond {
				t.Errorf("%q has %v left, want %v", key, entry.TTL, remaining)
			}
		}
	})
}

func TestArchive_RestoresAMachineThatIsYoungerThanTheFullBackup(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 1, func(d *depot) { d.lacksMachine.Store(true) })
		before := d.set("k", 1)
		d.awaitArchive()
		d.lacksMachine.Store(false)
		d.Restart(0)
		d.WaitHealthy()
		want, err := d.app().tally.Propose(t.Context(), "m", 7)
		mustSucceed(t, err)
		after := d.mark()
		_, err = d.app().tally.Propose(t.Context(), "m", 8)
		mustSucceed(t, err)
		d.awaitArchive()

		_, err = d.restore(d.dir, before, restoreCmd{Table: []string{"tally"}, Overwrite: true})
		wantError(t, err, `had no table "tally"`)
		_, err = newDepot(t, 1, 2*depotPartitions).restore(d.dir, after, restoreCmd{})
		wantError(t, err, "tally", "4 partitions")
		d.mustRestore(d.dir, after, restoreCmd{Table: []string{"tally"}, Overwrite: true})
		if got := d.markOf("m"); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		if next, err := d.app().tally.Propose(t.Context(), "m", 9); next.Index <= want.Index || err != nil {
			t.Errorf("the next command has %+v and the error %v", next, err)
		}
		if full := d.files(".backup.gz"); len(full) > 2 {
			t.Errorf("got the full backups %q, want the first and one after the restore", full)
		}
	})
}

// An operator who has restored the wrong moment, or dropped the wrong table, can go back again.
func TestArchive_ContinuesThroughARestoreAndADrop(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 3)
		first := d.set("a", 1)
		second := d.set("a", 2)
		d.awaitArchive()
		stock := restoreCmd{Table: []string{"stock"}, Overwrite: true}
		dryRun := stock
		dryRun.DryRun = true
		wantContains(t, "the dry run", d.mustRestore(d.dir, first, dryRun), "since "+archive.FormatTime(first))
		d.wantStock(map[string]int{"a": 2})
		d.mustRestore(d.dir, first, stock)
		d.wantStock(map[string]int{"a": 1})
		d.awaitArchive()
		third := d.set("b", 3)
		d.awaitArchive()

		d.mustRestore(d.dir, second, restoreCmd{Table: []string{"stock"}, As: "old"})
		beforeDrop := d.awaitArchive()
		mustSucceed(t, replica.AdminOf(d.Node(0)).DropTable(t.Context(), "old"))
		afterDrop := d.awaitArchive()
		_, err := d.restore(d.dir, afterDrop, restoreCmd{Table: []string{"old"}})
		wantError(t, err, `had no table "old"`)
		wantContains(t, "the output", d.mustRestore(d.dir, beforeDrop, restoreCmd{Table: []string{"old"}}), "old")

		d.mustRestore(d.dir, third, stock)
		d.wantStock(map[string]int{"a": 1, "b": 3})
		d.mustRestore(d.dir, second, stock)
		d.wantStock(map[string]int{"a": 2})
		gaps := d.mustVerify().Gaps
		wantContains(t, "the gaps", fmt.Sprint(gaps), `"stock"`)
		wantContains(t, "the gaps", fmt.Sprint(gaps), "dropped")
	})
}

func TestArchive_ExportsOnlyThePartitionWithAGap(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 3)
		want := make(map[string]int)
		for i := range 20 {
			want[fmt.Sprint(i)] = i
			d.set(fmt.Sprint(i), i)
		}
		d.set("{busy}deleted", 1)
		since := d.awaitArchive()
		d.stopArchiver()
		mustSucceed(t, d.app().stock.Delete(t.Context(), "{busy}deleted"))
		d.overflowLog("busy")
		inGap := d.mark()
		d.startArchiver()
		d.awaitArchive()
		want["{busy}new"] = 2
		at := d.set("{busy}new", 2)
		d.awaitArchive()

		partial := d.files(".partitions.gz")
		if len(partial) != 1 || len(d.files(".backup.gz")) != 1 {
			t.Fatalf("got the files %q, want one full backup and one of a partition", d.files(".gz"))
		}
		partition, err := d.app().stock.Partition("{busy}")
		mustSucceed(t, err)
		wantContains(t, "the log", d.log.String(), fmt.Sprintf("partitions=[%d]", partition))
		target := newDepot(t, 1, depotPartitions)
		_, err = execute(t.Context(), &restoreCmd{apiClient: target.client(), File: partial[0]}, "")
		wantError(t, err, "only some partitions")

		_, err = target.restore(d.dir, inGap, restoreCmd{})
		_, nearest, _ := strings.Cut(fmt.Sprint(err), "the nearest times that work are ")
		for text := range strings.SplitSeq(nearest, " and ") {
			var flag timeFlag
			mustSucceed(t, flag.UnmarshalText([]byte(text)))
			target.mustRestore(d.dir, flag.absolute, restoreCmd{DryRun: true})
		}
		target.mustRestore(d.dir, at, restoreCmd{})
		target.wantStock(want)

		changes, stderr, err := d.listChanges(since, at, "stock")
		exit, _ := errors.AsType[exitError](err)
		if exit.code != exitIncomplete || fmt.Sprint(changes) != "[create {busy}new - 2 of 1]" {
			t.Errorf("got the changes %v and the error %v", changes, err)
		}
		wantContains(t, "the messages", stderr, "listed too late: partition-")
		wantContains(t, "the messages", stderr, fmt.Sprintf("That affects partition-%d.", partition))
	})
}

func TestArchive_RefusesASecondArchiverAndAnotherCluster(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 1)
		_, err := execute(t.Context(), &backupCmd{apiClient: d.client(), Follow: d.dir}, "")
		wantError(t, err, "another archiver")

		d.crashArchiver()
		before := readFiles(t, d.dir)
		other := newDepot(t, 1, depotPartitions)
		_, err = execute(t.Context(), &backupCmd{apiClient: other.client(), Follow: d.dir}, "")
		wantError(t, err, "has the archive of cluster", "use a new directory")
		if !maps.Equal(before, readFiles(t, d.dir)) {
			t.Error("the refused archiver has changed the directory")
		}
		d.startArchiver()
		d.awaitArchive()
	})
}

// startShipping copies the archive every few seconds, as rsync would without --delete. It fails the test if a closed
// file changes.
func (d *depot) startShipping() (bucket string, stop func()) {
	bucket = d.t.TempDir()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	shipped := make(map[string]string)
	ship := func() {
		for name, content := range readFiles(d.t, d.dir) {
			isClosed := !strings.HasSuffix(name, ".open") && !strings.HasSuffix(name, ".partial")
			if old, found := shipped[name]; found && isClosed && old != content {
				d.t.Errorf("the closed file %s has changed", name)
			}
			shipped[name] = content
			mustSucceed(d.t, os.WriteFile(filepath.Join(bucket, name), []byte(content), 0o600))
		}
	}
	running.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(7 * time.Second) {
			ship()
		}
		ship()
	})
	return bucket, func() { cancel(); running.Wait() }
}

func TestArchive_RestoresFromABucketWithTwoArchives(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 1)
		bucket, stop := d.startShipping()
		time.Sleep(70 * time.Second)
		first := d.set("a", 1)
		time.Sleep(10 * time.Second)
		d.stopArchiver() // Its host is lost, and the next one has an empty disk.
		mustSucceed(t, errors.Join(os.RemoveAll(d.dir), os.Mkdir(d.dir, 0o700)))
		time.Sleep(10 * time.Second)
		between := d.set("a", 2)
		d.startArchiver()
		d.awaitArchive()
		second := d.set("a", 3)
		d.awaitArchive()
		stop()

		target := newDepot(t, 1, depotPartitions)
		_, err := target.restore(bucket, between, restoreCmd{})
		wantError(t, err, "no changes from that time", "the nearest times")
		target.mustRestore(bucket, first, restoreCmd{})
		target.wantStock(map[string]int{"a": 1})
		target.mustRestore(bucket, second, restoreCmd{Overwrite: true})
		target.wantStock(map[string]int{"a": 3})
	})
}

func TestArchive_RefusesADamagedOrMissingFileBeforeAnyChange(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 1)
		early := d.set("a", 1)
		time.Sleep(2 * time.Minute)
		late := d.set("a", 2)
		d.awaitArchive()
		d.stopArchiver()
		d.set("a", 3)
		middle, full := d.files(".changes")[1], d.files(".backup.gz")[0]
		faults := map[string]func(path string, content []byte) error{
			"is missing": func(path string, _ []byte) error { return os.Remove(path) },
			"is damaged": func(path string, content []byte) error {
				content[len(content)/2] ^= 1
				return os.WriteFile(path, content, 0o600)
			},
			"is damaged (": func(path string, content []byte) error {
				return os.Truncate(path, int64(len(content)-20))
			},
		}
		for _, path := range []string{middle, full} {
			for want, cause := range faults {
				content, err := os.ReadFile(path)
				mustSucceed(t, errors.Join(err, cause(path, slices.Clone(content))))
				_, err = d.restore(d.dir, late, restoreCmd{Overwrite: true})
				wantError(t, err, filepath.Base(path)+" "+want)
				wantError(t, d.restoreLatest(d.dir), filepath.Base(path)+" "+want)
				d.wantStock(map[string]int{"a": 3})
				verified, err := d.verify()
				hasEarly, hasLate := inPeriods(verified.Periods, early), inPeriods(verified.Periods, late)
				if err == nil || hasLate || hasEarly != (path == middle) {
					t.Errorf("%s %s: got %+v and the error %v", path, want, verified, err)
				}
				mustSucceed(t, os.WriteFile(path, content, 0o600))
			}
		}
		mustSucceed(t, os.WriteFile(filepath.Join(d.dir, "._"+filepath.Base(middle)), []byte("from macOS"), 0o600))
		d.mustVerify()
		mustSucceed(t, d.restoreLatest(d.dir))
		d.wantStock(map[string]int{"a": 2})

		last := slices.Max(d.files(".changes"))
		mustSucceed(t, os.Truncate(last, 100))
		wantError(t, d.restoreLatest(d.dir), filepath.Base(last)+" is damaged", `replace "latest" with`)
	})
}

// After a disaster, the archiver of the new and empty cluster may ship its files before the operator restores.
func TestArchive_RefusesLatestForTwoClusters(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		lost := newFollowedDepot(t, 1)
		lost.set("a", 1)
		lost.awaitArchive()
		lost.stopArchiver()
		fresh := newFollowedDepot(t, 1)
		fresh.stopArchiver()
		for name, content := range readFiles(t, fresh.dir) {
			mustSucceed(t, os.WriteFile(filepath.Join(lost.dir, name), []byte(content), 0o600))
		}
		err := fresh.restoreLatest(lost.dir)
		wantError(t, err, "several clusters")
		before, _, _ := strings.Cut(err.Error(), " for cluster "+lost.mustClusterID())
		var at timeFlag
		mustSucceed(t, at.UnmarshalText([]byte(before[strings.LastIndex(before, " "):])))
		fresh.mustRestore(lost.dir, at.absolute, restoreCmd{})
		fresh.wantStock(map[string]int{"a": 1})
	})
}

// No build declares the copy of a machine yet, so it cannot take the snapshots of the next full backup.
func TestArchive_SaysThatItLacksAMachine(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 1)
		_, err := d.app().tally.Propose(t.Context(), "m", 7)
		mustSucceed(t, err)
		d.mustRestore(d.dir, d.awaitArchive(), restoreCmd{Table: []string{"tally"}, As: "old"})
		d.awaitArchive()
		verified, err := d.verify()
		if !errors.Is(err, backup.ErrIncomplete) || len(verified.Incomplete) != 1 {
			t.Errorf("got %+v and the error %v, want an incomplete period", verified, err)
		}
		mustSucceed(t, replica.AdminOf(d.Node(0)).DropTable(t.Context(), "old"))
		d.awaitArchive()
		d.mustVerify()
	})
}

func TestArchive_TakesAFullBackupDaily_SoOldFilesCanBeDeleted(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 1)
		old := d.set("a", 1)
		d.awaitArchive()
		d.stopArchiver()
		oldFiles := append(d.files(".changes"), d.files(".gz")...)
		d.clockOffset.Add(int64(24 * time.Hour))
		d.startArchiver()
		for len(d.files(".backup.gz")) < 2 {
			d.awaitArchive()
		}
		time.Sleep(3 * time.Second)
		recent := d.set("b", 2)
		d.awaitArchive()
		for _, path := range oldFiles {
			mustSucceed(t, os.Remove(path))
		}
		if verified := d.mustVerify(); len(verified.Periods) != 1 || len(verified.Gaps) > 0 {
			t.Errorf("got %+v, want one period", verified)
		}
		target := newDepot(t, 1, depotPartitions)
		_, err := target.restore(d.dir, old, restoreCmd{})
		wantError(t, err, "the nearest time that works")
		target.mustRestore(d.dir, recent, restoreCmd{})
		target.wantStock(map[string]int{"a": 1, "b": 2})

		// A retention that is too short must not leave an archive that only looks healthy.
		mustSucceed(t, os.Remove(d.files(".backup.gz")[0]))
		target.mustRestore(d.dir, d.awaitArchive(), restoreCmd{Overwrite: true})
		wantContains(t, "the log", d.log.String(), "has lost a file")
	})
}

func TestArchive_SaysThatAStoreIsOnlyInTheFullBackups(t *testing.T) {
	for _, hasTable := range []bool{true, false} {
		t.Run(fmt.Sprint("tables=", hasTable), func(t *testing.T) {
			inParallelBubble(t, func(t *testing.T) {
				s := newShop(t, shopConfig{nodes: 3, hasTable: hasTable})
				saved := s.fill("saved", 10, 10)
				d := &depot{t: t, dir: t.TempDir()}
				d.startArchiverWith(s.client())
				defer d.stopArchiver()
				d.awaitArchive()
				later := s.fill("later", 10, 10)
				at := d.awaitArchive()
				wantContains(t, "the log", d.log.String(), "the store is only in the daily full backups")

				command := restoreCmd{apiClient: s.client(), File: d.dir, At: timeFlag{absolute: at}, Overwrite: true}
				_, err := execute(t.Context(), &command, "")
				wantError(t, err, "pass --older-store")
				maps.Copy(later, saved)
				s.wantRows(later)

				command.OlderStore = true
				output, err := execute(t.Context(), &command, "")
				mustSucceed(t, err)
				began := archive.FormatTime(d.mustVerify().FullBackups[0].Began)
				wantContains(t, "the output", output, "The store is only in the full backups", "the store")
				if _, done, _ := strings.Cut(output, "Done"); !strings.Contains(done, " as of "+began+".") {
					t.Errorf("got %q, want the time of the store, %s", output, began)
				}
				s.wantRows(saved)
				d.awaitArchive()
				if gaps := fmt.Sprint(d.mustVerify().Gaps); !strings.Contains(gaps, "restore") {
					t.Errorf("got the gaps %s, want one for the restore, which needs a new full backup", gaps)
				}
			})
		})
	}
}

func TestTableChanges_ListsWhatARevertNeeds(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newDepot(t, 3, depotPartitions)
		app, ctx := d.app(), t.Context()
		d.set("old", 1)
		d.startArchiver()
		d.awaitArchive()
		d.set("{t}", 2)
		d.set("brief", 3, replica.WithTTL(5*time.Second))
		since := d.set("good later", 4)
		d.set("old", 10)
		d.set("created", 11)
		mustSucceed(t, replica.Transact(ctx, d.Node(0), "t", func(txn *replica.Txn) error {
			return errors.Join(app.stock.In(txn).Delete("{t}"), app.audit.In(txn).Set("{t}", 12))
		}))
		d.mark()
		d.set("good later", 13)
		time.Sleep(5 * time.Second)
		until := d.mark()
		d.set("good later", 5)
		d.awaitArchive()

		changes, stderr, err := d.listChanges(since, until, "stock")
		mustSucceed(t, err)
		want := "[update old 1 10 of 1 create created - 11 of 1 delete {t} 2 - of 2 update good later 4 13 of 1 " +
			"expire brief 3 - of 1]"
		if fmt.Sprint(changes) != want {
			t.Errorf("got %v, want %v", changes, want)
		}
		wantContains(t, "the messages", stderr, `also changed the tables ["audit"]`)
		changes, _, err = d.listChanges(since, until, "stock", "audit")
		mustSucceed(t, err)
		var lines strings.Builder
		for _, change := range changes {
			lines.WriteString(change.line)
		}
		left, err := execute(ctx, &tableRevertCmd{apiClient: d.client(), File: "-"}, lines.String())
		wantError(t, err, "has left 1 ")
		wantContains(t, "the output", left, `"key":"good later"`)
		d.wantStock(map[string]int{"old": 1, "{t}": 2, "good later": 5})

		for table, want := range map[string]string{"tally": "is a state machine", "stok": `no table "stok"`} {
			_, _, err = d.listChanges(since, until, table)
			wantError(t, err, want)
		}
		_, _, err = d.listChanges(since.Add(-time.Hour), until.Add(-time.Hour), "stock")
		wantError(t, err, "the nearest time")
		d.stopArchiver()
		time.Sleep(time.Minute)
		_, stderr, err = d.listChanges(since, time.Time{}, "stock")
		wantError(t, err, "incomplete")
		wantContains(t, "the messages", stderr, "may be missing")
	})
}

// One entry holds the Updates that have met at the primary. A revert must be able to tell a good one from a bad one.
func TestTableChanges_ListsEachOfCombinedUpdates(t *testing.T) {
	inParallelBubble(t, func(t *testing.T) {
		d := newFollowedDepot(t, 3)
		since := d.set("counter", 0)
		var running sync.WaitGroup
		const updates = 40
		for range updates {
			running.Go(func() {
				_, err := d.app().stock.Update(t.Context(), "counter", func(n *int, _ *replica.KeyState) error {
					*n++
					return nil
				})
				mustSucceed(t, err)
			})
		}
		running.Wait()
		changes, _, err := d.listChanges(since, d.awaitArchive(), "stock")
		if len(changes) != updates || err != nil {
			t.Fatalf("got %d changes and the error %v, want %d", len(changes), err, updates)
		}
		var lines strings.Builder
		for i, change := range changes {
			if want := fmt.Sprintf("update counter %d %d of 1", i, i+1); change.String() != want {
				t.Fatalf("got %v, want %s", change, want)
			}
			if i >= 25 {
				_, _ = io.WriteString(&lines, change.line)
			}
		}
		_, err = execute(t.Context(), &tableRevertCmd{apiClient: d.client(), File: "-"}, lines.String())
		mustSucceed(t, err)
		d.wantStock(map[string]int{"counter": 25})
	})
}
