package replica

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
)

// cachedKeys is the number of keys that the tests of the row cache use.
const cachedKeys = 48

// isCached reports whether a read on the table's node needs no request.
func isCached[V any](table *Table[V], key string, maxAge time.Duration) bool {
	_, hit := table.raw.DB().Router().ReadCached(context.Background(), table.raw.Key(key), maxAge, 0)
	return hit
}

// writeGeneration stores the generation under two thirds of the keys, and deletes the others. It returns the table.
func (l *apiLab) writeGeneration(table *Table[int], generation int) map[string]int {
	l.T.Helper()
	values := make(map[string]int)
	for i := range cachedKeys {
		if (i+generation)%3 == 0 {
			must(l.T, table.Delete(l.ctx, fmt.Sprint(i)))
		} else {
			values[fmt.Sprint(i)] = generation
		}
	}
	must(l.T, table.SetMany(l.ctx, values))
	return values
}

// wantCachedReads reads a table in every way on one node, until the node serves all its replicas from the cache.
func (l *apiLab) wantCachedReads(table *Table[int], want map[string]int) {
	l.T.Helper()
	const maxAge = 10 * time.Second
	time.Sleep(maxAge) // GetStale must then reflect all writes.
	check := func(call, key string, got int, err error) {
		if got != want[key] || errors.Is(err, ErrNotFound) != (want[key] == 0) {
			l.T.Fatalf("%s(%q) = %d, %v; want %d", call, key, got, err, want[key])
		}
	}
	l.Await(time.Minute, "all keys are cached", func() bool {
		hits := 0
		for i := range cachedKeys {
			key := fmt.Sprint(i)
			if isCached(table, key, maxAge) {
				hits++
			}
			got, err := table.Get(l.ctx, key)
			check("Get", key, got, err)
			got, err = table.GetStale(l.ctx, key, maxAge)
			check("GetStale", key, got, err)
		}
		scanned := make(map[string]int)
		for entry, err := range table.Scan(l.ctx, "") {
			must(l.T, err)
			scanned[entry.Key] = entry.Value
		}
		if !maps.Equal(scanned, want) {
			l.T.Fatalf("the scan has %v, want %v", scanned, want)
		}
		return hits == cachedKeys
	})
}

func (l *apiLab) wantCachedNumbers(want map[string]int) {
	l.T.Helper()
	for node := range l.Running() {
		l.wantCachedReads(l.on(node).numbers, want)
	}
}

func TestCache_FollowsWritesAFailoverAndASplit(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		l.wantCachedNumbers(nil)
		values := l.writeGeneration(l.on(1).numbers, 1)
		l.wantCachedNumbers(values)
		l.Split(2 * len(l.kit(1).Snapshot().Partitions))
		l.wantCachedNumbers(values)
		l.Crash(3)
		l.wantCachedNumbers(l.writeGeneration(l.on(1).numbers, 2))
		if l.metricSum("replica_row_cache_bytes") == 0 {
			l.T.Error("the metrics show an empty cache")
		}
	})
}

func TestCache_ServesNothingWithoutALeaseAndIsReplacedByASnapshot(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{RetainBytes: 1 << 20, CatchUpBytes: -1}}, func(l *apiLab) {
		isolated := l.on(3).numbers
		l.wantCachedReads(isolated, l.writeGeneration(isolated, 1))
		l.isolate(3)
		values := l.writeGeneration(l.on(1).numbers, 2)
		for i := range cachedKeys {
			if isCached(isolated, fmt.Sprint(i), 0) {
				l.T.Errorf("the isolated node serves key %d", i)
			}
		}
		l.writeBlobs(l.on(1), 32, 32) // The logs lose the entries that the node needs.
		l.Net.Heal()
		l.awaitBalance()
		l.wantCachedReads(isolated, values)
	})
}

func TestCache_ForgetsAValueThatARepairReplaces(t *testing.T) {
	runAPI(t, apiConfig{options: NodeOptions{ScrubInterval: -1}}, func(l *apiLab) {
		key, blobs := l.keyOn(1), l.on(2).blobs
		must(l.T, blobs.Set(l.ctx, key, []byte("value")))
		l.wantFindings()
		l.appendToRecord(2, key, " changed")
		awaitCached := func(want string) {
			l.Await(time.Minute, "the cache has "+want, func() bool {
				hit := isCached(blobs, key, time.Hour)
				got, err := blobs.GetStale(l.ctx, key, time.Hour)
				return hit && err == nil && string(got) == want
			})
		}
		awaitCached("value changed")
		l.wantFindings("outvoted node-2 true")
		awaitCached("value")
	})
}

func TestCache_ForgetsADroppedTable(t *testing.T) {
	runDeploy(t, func(l *deployLab) {
		must(l.T, l.deploy(3, withStock(Options{})))
		stock := l.dialStock()
		values := l.writeGeneration(stock, 1)
		must(l.T, l.deploy(3, withoutStock))
		for _, err := range stock.Scan(l.ctx, "") { // This fills the caches.
			must(l.T, err)
		}
		for key, value := range values {
			l.wantNumber(&apiTables{numbers: stock}, key, value)
		}
		l.operate(fsm.DropTable{Name: "stock"})
		must(l.T, l.deploy(3, withStock(Options{})))
		for key := range values {
			l.wantAbsent(&apiTables{numbers: stock}, key)
		}
	})
}

func TestCache_HitsBehaveLikeRequests(t *testing.T) {
	runAPI(t, apiConfig{}, func(l *apiLab) {
		key, blobs := l.keyOn(1), l.on(1).blobs
		must(l.T, blobs.Set(l.ctx, key, []byte("value"), WithTTL(time.Second)))
		for range 2 {
			value, err := blobs.Get(l.ctx, key)
			must(l.T, err)
			clear(value) // The caller owns it.
		}
		l.wantMetric(2, "table_requests_total", `operation="get"`)

		time.Sleep(310 * time.Millisecond)
		entry, err := blobs.GetEntry(l.ctx, key)
		if err != nil || string(entry.Value) != "value" || entry.TTL > 690*time.Millisecond {
			l.T.Errorf("GetEntry = %+v, %v; want the value and the rest of its TTL", entry, err)
		}
		canceled, cancel := context.WithCancel(l.ctx)
		cancel()
		wantError(l.T, errorOfCall(blobs.Get(canceled, key)), context.Canceled)
		wantError(l.T, errorOfCall(blobs.Get(l.ctx, key, WithValueLimit(4))), ErrTooLarge)
		wantError(l.T, errorOfCall(blobs.Get(l.ctx, key, WithValueLimit(-1))), ErrInvalid)
		if !isCached(blobs, key, 0) {
			l.T.Error("a key with a TTL is not cached")
		}

		time.Sleep(entry.TTL)
		wantError(l.T, errorOfCall(blobs.Get(l.ctx, key)), ErrNotFound)
		if !isCached(blobs, key, 0) {
			l.T.Error("an absent key is not cached")
		}
		l.Stop(1)
		wantError(l.T, errorOfCall(blobs.GetStale(l.ctx, key, time.Hour)), ErrUnavailable)
	})
}
