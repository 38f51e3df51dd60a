package replica

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/kv"
	"github.com/skshohagmiah/clusterkit/replica/internal/server"
	"github.com/skshohagmiah/clusterkit/replica/tableapi"
)

// wantFindings verifies the cluster. Each finding is written as its kind, its node, and whether it is repaired.
func (l *apiLab) wantFindings(want ...string) {
	l.T.Helper()
	report, err := Verify(l.ctx, l.kit(1), nil)
	must(l.T, err)
	var got []string
	for _, f := range report.Findings {
		got = append(got, fmt.Sprintf("%s %s %v", f.Kind, f.Node, f.Repaired))
	}
	slices.Sort(got)
	if !slices.Equal(slices.Compact(got), want) || report.Finished != len(l.kit(1).Snapshot().Partitions) {
		l.T.Fatalf("got %+v, want the findings %q", report, want)
	}
}

// diverge changes a stored value of one node, with valid block checksums.
func (l *apiLab) diverge(node int, key string) {
	l.T.Helper()
	l.appendToRecord(node, key, fmt.Sprint(node))
}

func (l *apiLab) appendToRecord(node int, key, suffix string) {
	l.T.Helper()
	store := l.on(node).blobs.service.Server().Storage()
	iterator, err := store.NewIterator(kv.Span{End: []byte{0xff, 0xff, 0xff}})
	must(l.T, err)
	batch := store.NewBatch()
	for ok := iterator.SeekGE(nil); ok; ok = iterator.Next() {
		if bytes.HasSuffix(iterator.Key(), []byte(key)) {
			batch.Set(iterator.Key(), append(bytes.Clone(iterator.Value()), suffix...))
		}
	}
	must(l.T, iterator.Close())
	must(l.T, batch.Commit())
}

// storeRanges writes blobs to one partition, whose comparison then has three ranges.
func (l *apiLab) storeRanges() (keys []string) {
	for i := range 9 {
		keys = append(keys, fmt.Sprint("{large}", i))
		must(l.T, l.on(1).blobs.Set(l.ctx, keys[i], make([]byte, 512<<10)))
	}
	return keys
}

func TestScrub_RepairsColdDataByDefault(t *testing.T) {
	runRot(t, func(l rotLab) {
		follower := nodeNumber(l.partition().Primary)%3 + 1
		l.flipBit(follower, 50)
		l.Await(90*time.Second, "the scrub has found the damage", func() bool {
			return raftState(l.kit(1)).Node(fmt.Sprint("node-", follower)).DamageFound > 0
		})
		l.awaitRepair(follower)
	})
}

func TestScrub_KeepsItsRateAndContinuesAfterARestart(t *testing.T) {
	const bytesPerSecond = 80 << 10
	options := NodeOptions{ScrubInterval: 5 * time.Second, ScrubBytesPerSecond: bytesPerSecond}
	runAPI(t, apiConfig{options: options}, func(l *apiLab) {
		index, err := l.on(1).blobs.Partition(l.storeRanges()[0])
		must(l.T, err)
		primary := nodeNumber(l.kit(1).Snapshot().Partitions[index].Primary)
		started := time.Now()
		l.Await(2*time.Minute, "the primary has saved the end of the first range", func() bool {
			saved, _ := os.ReadFile(filepath.Join(server.Dir(l.Dir(primary)), "scrub.json"))
			return bytes.Contains(saved, []byte(`"from"`))
		})
		// Three replicas have read 2 MiB each, and the burst is 1 MiB.
		if elapsed := time.Since(started); elapsed < (5<<20)/bytesPerSecond*time.Second {
			l.T.Errorf("the first range took only %v", elapsed)
		}
		for node := 1; node <= 3; node++ {
			l.Crash(node)
		}
		restarted := time.Now()
		for node := 1; node <= 3; node++ {
			l.Start(node)
		}
		l.Healthy()
		if age := l.metricSum("replica_scrub_age_seconds"); age <= 3*time.Since(restarted).Seconds() {
			l.T.Errorf("the ages add up to %v s, so the restart has lost the progress", age)
		}
	})
}

func TestVerify_ReportsAndRepairsDamage(t *testing.T) {
	runRot(t, func(l rotLab) {
		l.wantFindings() // This also fills the block caches.
		l.flipBit(2, 50)
		l.wantFindings("damaged node-2 true")
		must(l.T, l.findDamage(2))
		l.wantFindings()
	})
}

func TestVerify_RepairsDivergenceInDifferentRangesOfAllReplicas(t *testing.T) {
	runAPI(t, apiConfig{volatile: true, options: NodeOptions{ScrubInterval: -1}}, func(l *apiLab) {
		keys := l.storeRanges()
		l.wantFindings()
		for node := 1; node <= 3; node++ {
			l.diverge(node, keys[4*(node-1)])
		}
		stopAndCheck := l.startCounting(l.on(2), 50*time.Millisecond)
		l.wantFindings("outvoted node-1 true", "outvoted node-2 true", "outvoted node-3 true")
		stopAndCheck(l.on(1))
		l.wantFindings()
		l.wantMetric(3, "replica_scrub_mismatches_total", `verdict="outvoted"`)
		for _, key := range keys {
			if blob, err := l.on(1).blobs.Get(l.ctx, key); err != nil || len(blob) != 512<<10 {
				l.T.Errorf("%s has %d bytes, %v", key, len(blob), err)
			}
		}
	})
}

func TestScrub_ReportsAMismatchUntilItIsResolved(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{ScrubInterval: 2 * time.Second}}, func(l *apiLab) {
		key := l.storeRanges()[0]
		l.wantFindings()
		l.diverge(1, key)
		l.diverge(2, key)
		isReported := func() bool {
			health := getFromNode(l.T, l.kit(3), "/health/detailed")
			return strings.Contains(health, "no majority agrees") && strings.Contains(health, `"critical"`)
		}
		l.Await(time.Minute, "health reports the mismatch", isReported)
		l.wantFindings("mismatch  false")
		if !isReported() || len(l.Logged("level=ERROR", "no majority agrees")) == 0 {
			l.T.Error("health or the log lacks the mismatch")
		}
		must(l.T, l.on(1).blobs.Set(l.ctx, key, nil))
		l.Await(time.Minute, "the mismatch is resolved", func() bool { return !isReported() })
	})
}

func TestVerify_FindsNothingDuringWritesASplitAndARestart(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		for i := range 50 {
			must(l.T, l.on(1).texts.Set(l.ctx, fmt.Sprint(i%30), "text", WithTTL(time.Duration(i)*time.Second/10)))
		}
		stopAndCheck := l.startCounting(l.on(1), 20*time.Millisecond)
		ctx, cancel := context.WithCancel(l.ctx)
		var verifying sync.WaitGroup
		verifying.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
				report, err := Verify(ctx, l.kit(1), nil)
				if len(report.Findings) > 0 || (err != nil && ctx.Err() == nil) {
					l.T.Errorf("got %+v, %v", report, err)
				}
			}
		})
		l.Split(12)
		l.Stop(3)
		l.Start(3)
		l.Healthy()
		cancel()
		verifying.Wait()
		stopAndCheck(l.on(1))
		l.wantFindings()
	})
}

func TestVerify_ReportsWhatItCannotCheck(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		l.Crash(3)
		reports := 0
		_, err := Verify(l.timeout(2500*time.Millisecond), l.kit(1), func(tableapi.VerifyReport) { reports++ })
		wantError(l.T, err, context.DeadlineExceeded)
		if reports != 3 {
			l.T.Errorf("got %d progress reports in 2.5 s, want 3", reports)
		}
		l.wantFindings("unchecked  false", "unchecked node-3 false")
	})
}

// Node 2 stands for a new replica that has copied the wrong data of node 1.
func TestVerify_DistrustsAMajorityThatFormsDuringAMismatch(t *testing.T) {
	runAPI(t, apiConfig{volatile: true, options: NodeOptions{ScrubInterval: -1}}, func(l *apiLab) {
		must(l.T, l.on(1).blobs.Set(l.ctx, "disputed", nil))
		l.wantFindings()
		l.appendToRecord(1, "disputed", "xx")
		l.appendToRecord(2, "disputed", "x")
		l.wantFindings("mismatch  false")
		l.appendToRecord(2, "disputed", "x")
		l.wantFindings("mismatch  false")
		if len(l.Logged("level=ERROR", "node-3 has the checksum")) == 0 {
			l.T.Error("the log does not show which replicas agree")
		}
		l.Split(12)
		l.wantFindings("mismatch  false")
		must(l.T, l.on(1).blobs.Set(l.ctx, "disputed", nil))
		l.wantFindings()
		for _, want := range []string{"had replicas that differ", "had equal replicas again"} {
			isListed := func() bool { return strings.Contains(getFromNode(l.T, l.kit(1), "/timeline"), want) }
			l.Await(time.Second, want, isListed)
		}
	})
}

func TestScrub_KeepsAMismatchInARangeThatItHasPassed(t *testing.T) {
	options := NodeOptions{ScrubInterval: 5 * time.Second, ScrubBytesPerSecond: 80 << 10}
	runAPI(t, apiConfig{volatile: true, options: options}, func(l *apiLab) {
		key := l.storeRanges()[0]
		index, err := l.on(1).blobs.Partition(key)
		must(l.T, err)
		awaitRange := func() {
			read := l.metricSum("replica_scrub_bytes_total")
			for started := time.Now(); time.Since(started) < 5*time.Minute; time.Sleep(5 * time.Second) {
				previous := read
				if read = l.metricSum("replica_scrub_bytes_total"); read-previous >= 6<<20 {
					return
				}
			}
			l.T.Fatal("the scrub has not compared another range")
		}
		awaitRange()
		l.diverge(1, key)
		l.diverge(2, key)
		l.wantFindings("mismatch  false")
		awaitRange()
		awaitRange() // This is the first range of the next pass. Its report waits for the rate limit.
		if !raftState(l.kit(1)).Partitions[index].Mismatch {
			l.T.Error("a pass that began before the mismatch has cleared it")
		}
	})
}

func TestDivergence_IsRepairedAfterARestart(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{ScrubInterval: -1}}, func(l *apiLab) {
		must(l.T, l.on(1).blobs.Set(l.ctx, "wrong", nil))
		index, err := l.on(1).blobs.Partition("wrong")
		must(l.T, err)
		l.wantFindings()
		l.Crash(2)
		l.Crash(3)
		l.diverge(1, "wrong")
		l.on(1).blobs.service.Server().Inspect(func(e *engine.Engine) {
			span, _ := e.Replication.Span(index)
			e.Replication.Repairs().ReportDiverged(span)
		})
		isSaved := func() bool {
			checkpoint, _ := os.ReadFile(filepath.Join(server.Dir(l.Dir(1)), "checkpoint"))
			return bytes.Contains(checkpoint, []byte("diverged"))
		}
		l.Await(time.Second, "the checkpoint has the range", isSaved)
		l.Crash(1)
		for node := 1; node <= 3; node++ {
			l.Start(node)
		}
		l.Await(time.Minute, "the repair", func() bool { return l.metricSum("damage_repaired_total") > 0 })
		l.Healthy()
		l.wantFindings()
		if isSaved() {
			l.T.Error("the checkpoint still has the repaired range")
		}
	})
}

func TestVerify_ConcurrentCallsFindNothing(t *testing.T) {
	runAPI(t, apiConfig{volatile: true}, func(l *apiLab) {
		l.storeRanges()
		const replicatedBytes = 3 * 9 * 512 << 10
		var calls sync.WaitGroup
		for i := range 6 {
			kit := l.kit(i%3 + 1)
			calls.Go(func() {
				report, err := Verify(l.ctx, kit, nil)
				if err != nil || len(report.Findings) > 0 || report.Bytes < replicatedBytes {
					l.T.Errorf("got %+v, %v", report, err)
				}
			})
		}
		calls.Wait()
	})
}
