package replica

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/service"
	"github.com/skshohagmiah/clusterkit/replica/tablebackup"
)

// changeReader follows the logs as "clusterkit backup --follow" does.
type changeReader struct {
	t       *testing.T
	request tablebackup.ChangesRequest
	// changes has the changes of each key, by its table, a slash and its name. gaps omits the first positions.
	changes map[string][]tablebackup.Change
	gaps    []string
}

// newChangeReader returns a reader that has the current position of each partition. The nodes keep nothing for it.
func newChangeReader(t *testing.T, s *service.Service) *changeReader {
	t.Helper()
	return newNamedReader(t, s, "")
}

func newNamedReader(t *testing.T, s *service.Service, name string) *changeReader {
	t.Helper()
	r := &changeReader{t: t, changes: make(map[string][]tablebackup.Change)}
	r.request.Reader = name
	first := r.read(s)
	if first.Catalog == nil || len(first.EmptyMachine) == 0 || len(r.gaps) != first.Partitions {
		t.Fatalf("the first response has the catalog %v and %d gaps", first.Catalog, len(r.gaps))
	}
	r.gaps = nil
	return r
}

// read sends one request, and advances past its response unless that has an interruption.
func (r *changeReader) read(s *service.Service) (response tablebackup.Changes) {
	r.t.Helper()
	started := time.Now()
	data, next, err := s.Export(r.t.Context(), r.request.Cursor())
	must(r.t, err)
	must(r.t, json.Unmarshal(data, &response))
	if took := time.Since(started); next != "" || len(data) > 8<<20-1<<10 || took > 5*time.Second {
		r.t.Errorf("the response has %d bytes and the cursor %q, and took %v", len(data), next, took)
	}
	if (response.Catalog == nil) != (response.Version == r.request.Version) {
		r.t.Errorf("version %d follows %d with the catalog %v", response.Version, r.request.Version, response.Catalog)
	}
	if response.Interruption != "" {
		return response
	}
	if r.request.Version == 0 {
		r.request.Positions = make([]tablebackup.Position, response.Partitions)
	}
	r.request.Version = response.Version
	for _, page := range response.Pages {
		r.addPage(page)
	}
	return response
}

func (r *changeReader) addPage(page tablebackup.Page) {
	last := r.request.Positions[page.Partition].Index
	r.request.Positions[page.Partition] = page.Through
	if page.Gap != "" {
		r.gaps = append(r.gaps, page.Gap)
	}
	for entry, err := range tablebackup.UnpackLog(page.Entries) {
		must(r.t, err)
		if entry.Index <= last || entry.Index > page.Through.Index || entry.Clock > page.Clock {
			r.t.Errorf("entry %d at %v follows %d, in a page up to %v at %v",
				entry.Index, entry.Clock, last, page.Through, page.Clock)
		}
		last = entry.Index
		for _, change := range entry.Changes {
			name := change.Table + "/" + string(change.Key)
			r.changes[name] = append(r.changes[name], change)
		}
	}
}

// catchUp reads until each partition has reported the end of its log.
func (r *changeReader) catchUp(s *service.Service) {
	r.t.Helper()
	ended := make(map[int]bool)
	for range 100 {
		response := r.read(s)
		if response.Interruption != "" {
			r.t.Fatal(response.Interruption)
		}
		for _, page := range response.Pages {
			if !page.More {
				ended[page.Partition] = true
			}
		}
		if len(ended) == response.Partitions {
			return
		}
	}
	r.t.Fatalf("only %d partitions have reached the end of their logs", len(ended))
}

// wantCounters checks that the reader has each increment of apiLab.startCounting once, and in order.
func (l *apiLab) wantCounters(r *changeReader) {
	l.T.Helper()
	if len(r.gaps) > 0 || len(r.changes) != 12 {
		l.T.Fatalf("the reader has %d keys and the gaps %q", len(r.changes), r.gaps)
	}
	for name, changes := range r.changes {
		l.wantNumber(l.on(1), strings.TrimPrefix(name, "numbers/"), len(changes))
		for i := 1; i < len(changes); i++ {
			if changes[i].Revision <= changes[i-1].Revision || bytes.Equal(changes[i].Value, changes[i-1].Value) {
				l.T.Fatalf("%+v follows %+v", changes[i], changes[i-1])
			}
		}
	}
}

func TestChanges_HaveNoGapAfterAFailover(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		r := newChangeReader(l.T, l.on(1).numbers.service)
		stopAndCheck := l.startCounting(l.on(1), 50*time.Millisecond)
		for round := range 30 {
			if round == 10 {
				l.Crash(3)
			}
			time.Sleep(100 * time.Millisecond)
			r.read(l.on(1 + round%2).numbers.service)
		}
		stopAndCheck(l.on(1))
		r.catchUp(l.on(2).numbers.service)
		l.wantCounters(r)
	})
}

func TestChanges_ComeFromAFollowerIfThePrimaryWasJustCopied(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{RetainBytes: 1 << 20}}, func(l *apiLab) {
		// A new replica gets a snapshot only if the log no longer starts at the first entry.
		for i := range 200 {
			must(l.T, l.on(1).blobs.Set(l.ctx, fmt.Sprint("filler-", i), make([]byte, 20<<10)))
		}
		r := newChangeReader(l.T, l.on(1).numbers.service)
		stopAndCheck := l.startCounting(l.on(1), 50*time.Millisecond)
		time.Sleep(time.Second)
		stopAndCheck(l.on(1))
		l.Start(4)
		l.awaitBalance()
		l.keyOn(4) // The new node is a primary.
		r.catchUp(l.on(1).numbers.service)
		l.wantCounters(r)
	})
}

func TestChanges_ReportAGapIfNoLogReachesBack(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{RetainBytes: 1 << 20}}, func(l *apiLab) {
		a := l.on(1)
		r := newChangeReader(l.T, a.blobs.service)
		for range 30 {
			must(l.T, a.blobs.Set(l.ctx, "busy", make([]byte, 100<<10)))
		}
		r.catchUp(a.blobs.service)
		if !slices.Equal(r.gaps, []string{"no replica's log reaches back that far"}) || len(r.changes) > 0 {
			l.T.Fatalf("got the gaps %q, and changes of %d keys", r.gaps, len(r.changes))
		}
		must(l.T, a.blobs.Delete(l.ctx, "busy"))
		r.catchUp(a.blobs.service)
		got := r.changes["blobs/busy"]
		if len(r.gaps) != 1 || len(got) != 1 || got[0].Kind != tablebackup.ChangeDelete {
			l.T.Errorf("got %+v and the gaps %q, want the delete", got, r.gaps)
		}
	})
}

func TestChanges_HaveTheNamesOfTheApplicationUntilARestore(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		a := l.on(1)
		backup, _ := l.backUpAndEmpty()
		r := newChangeReader(l.T, a.numbers.service)
		l.load(backup, true, "numbers")
		l.operate(fsm.DiscardRestore{})
		publish := l.load(backup, true, "numbers")
		r.catchUp(a.numbers.service)
		if len(r.changes) > 0 {
			l.T.Errorf("the hidden tables show as %q", slices.Sorted(maps.Keys(r.changes)))
		}
		must(l.T, publish(), a.numbers.Set(l.ctx, "after", 1))
		if got := r.read(l.on(3).numbers.service); !strings.Contains(got.Interruption, "restore") || got.Pages != nil {
			l.T.Errorf("got %+v after the restore", got)
		}

		r = newChangeReader(l.T, a.numbers.service)
		setOrFail(l.T, a.numbers, "lease", 1, WithTTL(time.Second), WithIdempotencyKey("once"))
		time.Sleep(3 * time.Second)
		r.catchUp(a.numbers.service)
		got := r.changes["numbers/lease"]
		if len(r.changes) != 1 || len(got) != 2 || got[0].Kind != tablebackup.ChangePut ||
			got[0].Remaining != time.Second || got[1].Kind != tablebackup.ChangeExpire {
			l.T.Errorf("got %+v, want the put and the expiry", r.changes)
		}
	})
}

func TestChanges_EndAtADropAndAtASplit(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		s := l.on(1).numbers.service
		backup, _ := l.backUpAndEmpty()
		undeclared := tablebackup.Options{Tables: []string{"numbers"}, As: "copy"}
		must(l.T, importChunks(l.T, s, backup.requests(l.T, undeclared)...))
		for _, event := range []struct {
			cause func()
			want  string
		}{
			{func() { l.operate(fsm.DropTable{Name: "copy"}) }, `"copy" was dropped`},
			{func() { l.Split(12) }, "from 6 to 12"},
		} {
			r := newChangeReader(l.T, s)
			event.cause()
			if got := r.read(s); !strings.Contains(got.Interruption, event.want) || got.Pages != nil {
				l.T.Errorf("got %+v, want %q", got, event.want)
			}
		}
		newChangeReader(l.T, s).catchUp(s)
	})
}

// The promoted replica has the reader's position, so its log seems to continue. It lacks a later write, though, which
// was acknowledged and is in an export. The next write takes that one's index, and would pass for exported.
func TestChanges_EndAtALossAfterThePositionOfTheReader(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		must(l.T, l.kit(1).Admin().Configure(l.ctx, clusterkit.Settings{ReplicationFactor: 2}))
		l.Copies(2)
		must(l.T, l.kit(1).Admin().PauseRebalancing(l.ctx, 0, ""))
		time.Sleep(time.Second) // A move may have begun.
		const lost = 1
		key := l.keyOn(lost)
		p, err := l.kit(lost).GetPartition(key)
		must(l.T, err)
		stale, bystander := 2, 3
		if p.Replica("node-2") == nil {
			stale, bystander = 3, 2
		}
		a := l.on(bystander)
		r := newChangeReader(l.T, a.numbers.service)
		l.Crash(stale)
		must(l.T, a.numbers.Set(l.ctx, key, 1))
		export := exportedTables{t: l.T}
		export.finish(a.numbers.service)
		if got := export.keys(l.T); !slices.Equal(got, []string{"numbers/" + key}) {
			l.T.Fatalf("the export has the keys %q", got)
		}

		l.Crash(lost)
		l.Start(stale)
		l.Await(time.Minute, "the operator has promoted the stale replica", func() bool {
			return l.kit(bystander).Admin().PromoteReplica(l.ctx, fmt.Sprint("node-", stale), p.ID) == nil
		})
		l.wantAbsent(a, key)

		if got := r.read(a.numbers.service); !strings.Contains(got.Interruption, p.ID+" may have lost") {
			l.T.Errorf("got the interruption %q and the gaps %q, want the loss", got.Interruption, r.gaps)
		}
	})
}

func TestChanges_IncludeTheLargestTransactionAmongABacklog(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{RetainBytes: 64 << 20}, volatile: true}, func(l *apiLab) {
		a := l.on(1)
		r := newChangeReader(l.T, a.blobs.service)
		const transactions = 3
		for node := range transactions {
			tag := l.keyOn(node + 1)
			must(l.T, Transact(l.ctx, l.kit(1), tag, func(tx *Txn) error {
				for i := range 3 {
					key := fmt.Sprintf("{%s}%d", tag, i)
					if err := a.blobs.In(tx).Set(key, make([]byte, MaxValueBytes-100)); err != nil {
						return err
					}
				}
				return nil
			}))
		}
		if first := r.read(a.blobs.service); !first.More || len(r.changes) == 0 {
			l.T.Errorf("the first response has %d keys, and More is %t", len(r.changes), first.More)
		}
		r.catchUp(a.blobs.service)
		if len(r.changes) != 3*transactions || len(r.gaps) > 0 {
			l.T.Errorf("got %d keys and the gaps %q", len(r.changes), r.gaps)
		}
	})
}

func TestChanges_ReachAllLivePartitionsOfALargeCluster(t *testing.T) {
	partitions := inputSize(1024, 256)
	adjust := func(o *clusterkit.Options) { o.Config.PartitionCount, o.Config.ReplicationFactor = partitions, 1 }
	t.Parallel()
	runLabWith(t, 3, true, adjust, declareNotes, func(l *lab[*Table[string]]) {
		node := l.Running()[2]
		isSilent := func(p *topology.Partition) bool { return p.Primary == "node-3" }
		l.Await(5*time.Minute, "each node has partitions", func() bool {
			plan, err := node.Kit.Admin().Plan(clusterkit.Scenario{})
			return err == nil && len(plan.Moves) == 0 && slices.ContainsFunc(raftState(node.Kit).Partitions, isSilent)
		})
		l.Healthy()
		r := newChangeReader(l.T, node.App.service)
		live := len(slices.DeleteFunc(slices.Clone(raftState(node.Kit).Partitions), isSilent))
		// Node 3 still reaches the leader on node 1, so it remains a primary.
		l.Net.Cut(nodeIP(2), nodeIP(3))
		defer l.cluster.Heal()
		if got := r.read(node.App.service); len(got.Pages) != live || got.More {
			l.T.Errorf("got %d pages, want %d; More is %t", len(got.Pages), live, got.More)
		}
	})
}

func TestExport_HasOnlyTheSelectedPartitions(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		a := l.on(1)
		selection := tablebackup.Selection{Partitions: []int{1, 4}, Count: 6}
		var want []string
		for i := range 40 {
			key := fmt.Sprint("k", i)
			partition, err := a.blobs.Partition(key)
			must(l.T, err)
			if slices.Contains(selection.Partitions, partition) {
				want = append(want, "blobs/"+key)
			}
			must(l.T, a.blobs.Set(l.ctx, key, make([]byte, 300<<10)))
		}
		export := exportedTables{t: l.T, cursor: selection.Cursor()}
		export.finish(a.blobs.service)
		slices.Sort(want)
		first, last := export.chunks[0], export.chunks[len(export.chunks)-1]
		if got := export.keys(l.T); !slices.Equal(got, want) || first == last {
			l.T.Errorf("%d chunks have the keys %q, want %q", len(export.chunks), got, want)
		}
		if first.Catalog == nil || last.Catalog == nil || first.Parts[0].Snapshot.Clock == 0 {
			l.T.Error("the export lacks a catalog or a clock")
		}

		export = exportedTables{t: l.T, cursor: selection.Cursor()}
		export.next(a.blobs.service)
		l.Split(12)
		for _, cursor := range []string{export.cursor, selection.Cursor()} {
			_, _, err := a.blobs.service.Export(l.ctx, cursor)
			wantError(l.T, err, clusterkit.ErrConflict)
		}
	})
}

func TestExport_RefusesMalformedCursorsAndOtherRoles(t *testing.T) {
	runAPI(t, apiConfig{adjust: configureRoles}, func(l *apiLab) {
		s := l.on(2).numbers.service
		changes, selection := tablebackup.ChangesRequest{}.Cursor(), tablebackup.Selection{Count: 6}
		malformed := []string{
			changes + "x", selection.Cursor() + "x", tablebackup.ChangesRequest{Version: 1}.Cursor(),
			tablebackup.ChangesRequest{Positions: make([]tablebackup.Position, 6)}.Cursor(),
		}
		for _, selection.Partitions = range [][]int{nil, {-1}, {6}, {2, 2}, {2, 1}} {
			malformed = append(malformed, selection.Cursor())
		}
		for _, cursor := range malformed {
			_, _, err := s.Export(l.ctx, cursor)
			wantError(l.T, err, ErrInvalid)
		}
		selection.Partitions = []int{0}
		for _, cursor := range []string{changes, selection.Cursor()} {
			_, _, err := s.Export(l.contextOf(2, "tenant"), cursor)
			wantError(l.T, err, ErrDenied)
			data, _, err := s.Export(l.contextOf(2, "reader"), cursor)
			if err != nil || !bytes.Contains(data, []byte(`"partition":0`)) {
				l.T.Errorf("a reader of all tables gets %s, %v", data, err)
			}
		}
	})
}
