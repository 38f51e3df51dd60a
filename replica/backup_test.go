package replica

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

func declareNotes(node *clusterkit.ClusterKit) *Table[string] {
	New[int](node, "empty", Options{})
	return New[string](node, "notes", Options{TTL: 24 * time.Hour})
}

// touchNote rewrites a key, and returns the clock of its partition.
func touchNote(t *testing.T, notes *Table[string], key string) (clock time.Duration) {
	t.Helper()
	_, err := notes.Update(t.Context(), key, func(_ *string, state *KeyState) error { clock = state.Clock; return nil })
	if err != nil {
		t.Fatal(err)
	}
	return clock
}

func TestBackup_SurvivesFailoverAndSplits(t *testing.T) {
	want := map[string]string{"": "empty key", "\xff\x00": "binary key", "empty value": ""}
	for i := range 120 {
		want[fmt.Sprint(i)] = strings.Repeat("v", 100<<10) + fmt.Sprint(i)
	}
	var export exportedTables
	var deletedRevision uint64
	var sourceClock time.Duration
	runLab(t, 4, true, declareNotes, func(l *lab[*Table[string]]) {
		t, ctx := l.T, l.T.Context()
		notes := l.Running()[1].App
		if err := notes.SetMany(ctx, want); err != nil {
			t.Fatal(err)
		}
		setOrFail(t, notes, "lease", "x", WithTTL(time.Hour))
		time.Sleep(5 * time.Minute) // A failover may extend the TTL by up to a minute.
		export.t = t
		for more := true; more; {
			switch len(export.chunks) {
			case 2:
				l.Crash(4)
			case 3:
				l.Start(4)
				for _, count := range []int{12, 24} {
					l.Healthy()
					l.Split(count)
				}
				sourceClock = touchNote(t, notes, "deleted")
				setOrFail(t, notes, "deleted", "x")
				entry, err := notes.GetEntry(ctx, "deleted")
				if err := errors.Join(err, notes.Delete(ctx, "deleted")); err != nil {
					t.Fatal(err)
				}
				deletedRevision = entry.Revision
			}
			more = export.next(l.Running()[1+len(export.chunks)%3].App.service)
		}
	})
	if keys := export.keys(t); len(keys) != len(want)+1 || deletedRevision == 0 {
		t.Fatalf("%d chunks have %d entries, want %d", len(export.chunks), len(keys), len(want)+1)
	}

	runLab(t, 1, true, declareNotes, func(l *lab[*Table[string]]) {
		t, ctx := l.T, l.T.Context()
		notes := l.Running()[1].App
		requests := export.requests(t, tablebackup.Options{Overwrite: true})
		for _, request := range requests { // Each request may be repeated.
			must(t, importChunks(t, notes.service, request, request))
		}
		for key, value := range want {
			if got, err := notes.Get(ctx, key); got != value || err != nil {
				t.Errorf("Get(%q) = %.20q, %v", key, got, err)
			}
		}
		lease, err := notes.GetEntry(ctx, "lease")
		if err != nil || lease.TTL > 58*time.Minute || lease.TTL < 50*time.Minute {
			t.Errorf("got %+v, %v; want at most 58 minutes left", lease, err)
		}
		renew := func(v *string, _ *KeyState) error {
			*v = "y"
			return nil
		}
		if _, err := notes.Update(ctx, "lease", renew); err != nil {
			t.Fatal(err)
		}
		if lease, err := notes.GetEntry(ctx, "lease"); err != nil || lease.TTL.Round(time.Minute) != time.Hour {
			t.Errorf("after an update: %+v, %v; want the TTL setting of one hour", lease, err)
		}
		if clock := touchNote(t, notes, "deleted"); clock < sourceClock {
			t.Errorf("the clock is %v, and was %v in the source", clock, sourceClock)
		}
		setOrFail(t, notes, "deleted", "x")
		if entry, err := notes.GetEntry(ctx, "deleted"); err != nil || entry.Revision <= deletedRevision {
			t.Errorf("got %+v, %v; want a revision above %d", entry, err, deletedRevision)
		}
	})
}

func TestImport_RefusesChunkBeforeWriting(t *testing.T) {
	runLab(t, 1, true, declareNotes, func(l *lab[*Table[string]]) {
		t, node := l.T, l.Running()[1]
		otherFormat := retyped[int](t, node.App).values.Codec.Format()
		part := func(key string) tablebackup.Part {
			var packer tablebackup.Packer
			packer.Add(tablebackup.Entry{Table: "notes", Key: []byte(key)})
			return tablebackup.Part{Entries: packer.Bytes()}
		}
		changed := func(change func(*tablebackup.Chunk)) string {
			notes := tablebackup.TableSummary{Size: tablebackup.Size{Keys: 2}}
			notes.Table = topology.Table{Name: "notes", Format: node.App.values.Codec.Format()}
			chunk := tablebackup.Chunk{
				Format: tablebackup.Version, Revision: 1 << 50, Restore: tablebackup.Restore{
					Step: tablebackup.StepBegin, ID: "r", Source: "s", Tables: []tablebackup.TableSummary{notes},
				},
			}
			change(&chunk)
			data, _ := json.Marshal(chunk)
			return string(data)
		}
		write := func(parts ...tablebackup.Part) string {
			return changed(func(c *tablebackup.Chunk) { c.Restore.Step, c.Parts = tablebackup.StepWrite, parts })
		}
		longKey := strings.Repeat("k", MaxKeyBytes+1)
		for want, chunk := range map[string]string{
			"format version 5":  changed(func(c *tablebackup.Chunk) { c.Format = 5 }),
			"not a request":     changed(func(c *tablebackup.Chunk) { c.Restore = tablebackup.Restore{} }),
			"another type":      changed(func(c *tablebackup.Chunk) { c.Restore.Tables[0].Format = otherFormat }),
			"would overflow":    changed(func(c *tablebackup.Chunk) { c.Revision = 1<<64 - 1 }),
			"out of range":      changed(func(c *tablebackup.Chunk) { c.Clock = -1 }),
			"length of the key": write(part("k"), part(longKey)),
			"malformed":         write(part("k"), part("k")),
			"format version 0":  `{}`,
			"not from a backup": `[]`,
		} {
			err := node.App.service.Import(t.Context(), []byte(chunk))
			if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want ErrInvalid with %q", err, want)
			}
		}
		check := changed(func(c *tablebackup.Chunk) { c.Restore.Step = tablebackup.StepCheck })
		for _, chunk := range []string{check, changed(func(*tablebackup.Chunk) {}), write(part("k"))} {
			if restore := raftState(node.Kit).Restore; restore != nil && !strings.Contains(chunk, `"write"`) {
				t.Errorf("a refused or checked chunk has begun the restore %+v", restore)
			}
			if err := node.App.service.Import(t.Context(), []byte(chunk)); err != nil {
				t.Errorf("%s: %v", chunk, err)
			}
		}
		_, err := node.App.Get(t.Context(), "k")
		if !errors.Is(err, ErrNotFound) || len(node.Kit.CustomData().Keys()) > 0 {
			t.Errorf("Get returns %v, and the metadata has %q; want nothing", err, node.Kit.CustomData().Keys())
		}
	})
}

func TestStart_RefusesUnknownStoreLayout(t *testing.T) {
	tables := []string{"stores/replica", "replica/log/segment"}
	log := []string{"stores/log-events", "log-events/log/segment"}
	for name, files := range map[string][]string{"tables": tables, "log": log, "both": append(log, tables...)} {
		t.Run(name, func(t *testing.T) {
			runLab(t, 1, false, declareNotes, func(l *lab[*Table[string]]) {
				t, dir := l.T, l.Dir(1)
				l.Stop(1)
				err := errors.Join(os.RemoveAll(filepath.Join(dir, "replica")),
					os.RemoveAll(filepath.Join(dir, "stores")))
				for _, file := range files {
					path := filepath.Join(dir, file)
					err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700),
						os.WriteFile(path, []byte("old"), 0o600))
				}
				if err != nil {
					t.Fatal(err)
				}
				before := readTree(t, dir)
				if err := l.Try(1); err == nil || !strings.Contains(err.Error(), dir) {
					t.Errorf("Start: %v; want an error that names the DataDir", err)
				}
				if !maps.Equal(before, readTree(t, dir)) {
					t.Error("Start has changed the DataDir")
				}
			})
		})
	}
}

// readTree returns the content of each file below dir, and "" for each directory.
func readTree(t *testing.T, dir string) map[string]string {
	tree := make(map[string]string)
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		var content []byte
		// Pebble's lock file is empty, and Windows does not allow reading it while the store is open.
		if err == nil && !entry.IsDir() && entry.Name() != "LOCK" {
			content, err = os.ReadFile(filepath.Join(dir, path))
		}
		tree[path] = string(content)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return tree
}
