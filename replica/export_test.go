package replica

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// exportedTables is an export in progress.
type exportedTables struct {
	t      *testing.T
	chunks []*tablebackup.Chunk
	cursor string
}

// next exports one chunk, and reports whether there are more.
func (x *exportedTables) next(s *service.Service) bool {
	x.t.Helper()
	data, cursor, err := s.Export(x.t.Context(), x.cursor)
	must(x.t, err)
	chunk, err := tablebackup.Parse(data)
	must(x.t, err)
	x.chunks = append(x.chunks, chunk)
	x.cursor = cursor
	return cursor != ""
}

// finish exports the remaining chunks, of which there must be at least one.
func (x *exportedTables) finish(s *service.Service) {
	x.t.Helper()
	for more := true; more; {
		more = x.next(s)
	}
}

func (x *exportedTables) hasRepeated() bool {
	return slices.ContainsFunc(x.chunks, func(chunk *tablebackup.Chunk) bool { return chunk.Parts[0].Repeats })
}

// requests returns the requests that "clusterkit restore" would send.
func (x *exportedTables) requests(t *testing.T, options tablebackup.Options) []*tablebackup.Chunk {
	requests, err := tablebackup.Requests(x.chunks, options)
	must(t, err)
	return requests
}

// keys returns the sorted keys that a restore would write, each after its table and a slash.
func (x *exportedTables) keys(t *testing.T) (keys []string) {
	for _, request := range x.requests(t, tablebackup.Options{}) {
		for _, part := range request.Parts {
			must(t, tablebackup.Unpack(part.Entries, func(e tablebackup.Entry) {
				keys = append(keys, e.Table+"/"+string(e.Key))
			}))
		}
	}
	slices.Sort(keys)
	return keys
}

func importChunks(t *testing.T, s *service.Service, chunks ...*tablebackup.Chunk) error {
	for _, chunk := range chunks {
		data, err := json.Marshal(chunk)
		must(t, err)
		if err := s.Import(t.Context(), data); err != nil {
			return err
		}
	}
	return nil
}

// fillOnePage stores a value that ends the first page of its partition. It returns the hash tag of that value.
func (l *apiLab) fillOnePage(primary int) (tag string) {
	tag = "{" + l.keyOn(primary) + "}"
	must(l.T, l.on(1).blobs.Set(l.ctx, tag+"filler", make([]byte, 512<<10)))
	return tag
}

func TestExport_HoldsWholeTransactions(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(l *apiLab){
		"no fault":     nil,
		"failover":     func(l *apiLab) { l.Crash(3) },
		"move":         func(l *apiLab) { l.Stop(3) },
		"split":        func(l *apiLab) { l.Split(12) },
		"stalled pipe": func(*apiLab) { time.Sleep(3 * time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			runAPI(t, apiConfig{volatile: true}, func(l *apiLab) {
				a, tag := l.on(1), l.fillOnePage(3)
				must(l.T, a.blobs.Set(l.ctx, tag+"coin", nil), a.numbers.Set(l.ctx, tag+"other", 1))
				export := exportedTables{t: l.T}
				export.next(a.blobs.service)

				// The coin moves from the page that is exported to the one that is not.
				must(l.T, Transact(l.ctx, l.kit(1), strings.Trim(tag, "{}"), func(txn *Txn) error {
					return errors.Join(a.blobs.In(txn).Delete(tag+"coin"), a.texts.In(txn).Set(tag+"coin", ""))
				}))
				want := []string{"blobs/" + tag + "coin", "blobs/" + tag + "filler", "numbers/" + tag + "other"}
				if fault != nil {
					fault(l)
					want = append(want[1:], "texts/"+tag+"coin")
				}
				export.finish(l.on(2).blobs.service)
				if got := export.keys(l.T); !slices.Equal(got, want) || export.hasRepeated() != (fault != nil) {
					l.T.Errorf("got %q, want %q; repeated: %t", got, want, export.hasRepeated())
				}
			})
		})
	}
}

func TestExport_IncludesWritesThatOnlyThePrimaryHas(t *testing.T) {
	var fast *Table[int]
	declare := func(node *clusterkit.ClusterKit) {
		if node.GetMyNodeID() == "node-1" {
			fast = New[int](node, "fast", Options{PrimaryOnly: true})
		}
	}
	runAPI(t, apiConfig{declare: declare}, func(l *apiLab) {
		key := l.keyOn(1)
		l.disks[2].delay.Store(int64(40 * time.Millisecond))
		must(l.T, fast.Set(l.ctx, key, 1))
		export := exportedTables{t: l.T}
		export.finish(l.on(3).blobs.service) // That node does not declare the table.
		if got := export.keys(l.T); !slices.Equal(got, []string{"fast/" + key}) {
			l.T.Errorf("got the keys %q", got)
		}
	})
}

func TestImport_ResumesOnlyTheSameRestore(t *testing.T) {
	runAPI(t, apiConfig{volatile: true}, func(l *apiLab) {
		s := l.on(1).numbers.service
		must(l.T, l.on(1).numbers.Set(l.ctx, "key", 1))
		export := exportedTables{t: l.T}
		export.finish(s)
		options := tablebackup.Options{BackupID: "monday", Tables: []string{"numbers"}, As: "copy"}
		monday := export.requests(l.T, options)
		options.BackupID = "tuesday"
		tuesday := export.requests(l.T, options)

		must(l.T, importChunks(l.T, s, monday[:len(monday)-1]...))
		wantError(l.T, importChunks(l.T, s, tuesday...), clusterkit.ErrConflict)
		must(l.T, importChunks(l.T, l.on(2).numbers.service, monday...))
		wantError(l.T, importChunks(l.T, s, monday...), clusterkit.ErrConflict)
	})
}

func TestImport_CountsWallClockTTLsFromTheBackup(t *testing.T) {
	runLab(t, 1, true, declareExpiring, func(l *lab[*expiringTables]) {
		t, ctx, a := l.T, l.T.Context(), l.Running()[1].App
		must(t, a.locks.Set(ctx, "short", 1), a.locks.Set(ctx, "long", 1, WithTTL(3*time.Hour)))
		export := exportedTables{t: t}
		export.finish(a.locks.service)
		must(t, importChunks(t, a.locks.service, export.requests(t, tablebackup.Options{
			BackupTime: time.Now().Add(-2 * time.Hour), Tables: []string{a.locks.Name()}, As: a.tokens.Name(),
		})...))
		wantTimeLeft(t, a.tokens, "short", 0)
		wantTimeLeft(t, a.tokens, "long", time.Hour)
	})
}
