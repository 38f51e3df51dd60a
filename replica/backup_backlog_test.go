package replica

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// shortMemory makes a few large writes overflow the logs in memory.
var shortMemory = NodeOptions{RetainBytes: 1 << 20}

// wantBlobs checks that the reader has each write of apiLab.writeBlobs once, and in order.
func (r *changeReader) wantBlobs(keys, count int) {
	r.t.Helper()
	if len(r.gaps) > 0 {
		r.t.Fatalf("got the gaps %q", r.gaps)
	}
	for key := range keys {
		changes := r.changes[fmt.Sprint("blobs/blob-", key)]
		if len(changes) != count/keys {
			r.t.Fatalf("blob %d has %d changes, want %d", key, len(changes), count/keys)
		}
		for i, change := range changes {
			if want := byte(i*keys + key); change.Value[0] != want {
				r.t.Errorf("change %d of blob %d is write %d, want %d", i, key, change.Value[0], want)
			}
		}
	}
}

func (l *apiLab) awaitNoCatchUpFiles(limit time.Duration) {
	l.T.Helper()
	l.Await(limit, "the nodes have deleted their catch-up logs", func() bool { return len(l.catchUpFiles()) == 0 })
}

func TestChanges_ComeFromTheCatchUpLog(t *testing.T) {
	t.Parallel()
	for name, event := range map[string]func(*apiLab){
		"no fault": func(*apiLab) {},
		"failover": func(l *apiLab) { l.Crash(3) },
		"restart":  func(l *apiLab) { l.Crash(3); l.Start(3); l.awaitBalance() },
		"damaged files on one node": func(l *apiLab) {
			for _, path := range l.catchUpFiles() {
				if strings.HasPrefix(path, l.Dir(3)) {
					must(l.T, os.Truncate(path, 100))
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runAPI(t, apiConfig{options: shortMemory}, func(l *apiLab) {
				s := l.on(1).blobs.service
				r := newNamedReader(l.T, s, "archiver")
				l.writeBlobs(l.on(1), 16, 48)
				event(l)
				r.catchUp(s)
				r.wantBlobs(16, 48)
				if len(l.Running()) == 3 { // An absent replica needs the files too.
					r.read(s)
					l.awaitNoCatchUpFiles(time.Second)
				}
			})
		})
	}
}

func TestChanges_StayForTheSlowestReaderUntilItIsGone(t *testing.T) {
	runAPI(t, apiConfig{options: shortMemory}, func(l *apiLab) {
		s := l.on(1).blobs.service
		newChangeReader(l.T, s).read(s)
		l.writeBlobs(l.on(1), 4, 12)
		if files := l.catchUpFiles(); len(files) > 0 {
			l.T.Fatalf("the nodes keep %q without an archiver", files)
		}

		fast, slow := newNamedReader(l.T, s, "fast"), newNamedReader(l.T, s, "slow")
		l.writeBlobs(l.on(1), 4, 12)
		fast.catchUp(s)
		fast.read(s)
		time.Sleep(time.Second)
		slow.catchUp(s)
		slow.wantBlobs(4, 12)

		l.writeBlobs(l.on(1), 4, 12)
		time.Sleep(9 * time.Minute)
		if len(l.catchUpFiles()) == 0 {
			l.T.Fatal("the nodes have forgotten the readers early")
		}
		l.awaitNoCatchUpFiles(2 * time.Minute)
	})
}

func TestChanges_HaveAGapBeyondTheLimitOfTheCatchUpLog(t *testing.T) {
	const limit = 2 << 20
	runAPI(t, apiConfig{options: NodeOptions{RetainBytes: 1 << 20, CatchUpBytes: limit}}, func(l *apiLab) {
		s := l.on(1).blobs.service
		r := newNamedReader(l.T, s, "archiver")
		l.writeBlobs(l.on(1), 1, 24)
		synctest.Wait()
		var size int64
		for _, path := range l.catchUpFiles() {
			info, err := os.Stat(path)
			must(l.T, err)
			size += info.Size()
		}
		if r.catchUp(s); size == 0 || size > 3*limit || len(r.gaps) != 1 {
			l.T.Errorf("three nodes keep %d bytes, and the reader has the gaps %q", size, r.gaps)
		}
	})
}

// The times are virtual, so they count round trips.
func TestBackup_PaysNoRoundTripForEachPartition(t *testing.T) {
	const partitions, roundTrip = 256, 70 * time.Millisecond
	t.Parallel()
	adjust := func(o *clusterkit.Options) { o.Config.PartitionCount = partitions }
	runLabWith(t, 3, true, adjust, declareNotes, func(l *lab[*Table[string]]) {
		table := l.Running()[1].App
		l.Await(5*time.Minute, "the partitions are balanced", func() bool {
			plan, err := l.Running()[1].Kit.Admin().Plan(clusterkit.Scenario{})
			return err == nil && len(plan.Moves) == 0
		})
		rows := make(map[string]string)
		for i := range 2 * partitions {
			rows[fmt.Sprint(i)] = "small"
		}
		rows["large"], rows["{large}too"] = strings.Repeat("x", 600<<10), strings.Repeat("x", 600<<10)
		must(l.T, table.SetMany(l.T.Context(), rows))
		r := newNamedReader(l.T, table.service, "archiver")
		l.Net.SetDelay(roundTrip/2, 0)
		defer l.Net.SetDelay(0, 0)

		started := time.Now()
		if pages := r.read(table.service).Pages; len(pages) != partitions || time.Since(started) >= 2*roundTrip {
			l.T.Errorf("a round has %d pages, and takes %d round trips", len(pages), time.Since(started)/roundTrip)
		}
		started = time.Now()
		export := exportedTables{t: l.T}
		export.finish(table.service)
		if trips := time.Since(started) / roundTrip; trips > partitions/6 || len(export.keys(l.T)) != len(rows) {
			l.T.Errorf("an export has %d keys, and takes %d round trips", len(export.keys(l.T)), trips)
		}
	})
}
