package replica

import (
	"crypto/rand"
	"fmt"
	"iter"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

func TestDrop_EndsWatchesAlthoughTheNameIsUsedAgain(t *testing.T) {
	runDeploy(t, func(l *deployLab) {
		must(l.T, l.deploy(3, withStock(Options{})))
		stock, withFeeds := l.dialStock(), l.dialStock()
		defer occupyWatches(l.T, withFeeds, watch.MinWatchesForFeeds)()
		must(l.T, stock.Set(l.ctx, "tea", 1), l.deploy(3, withoutStock))

		ctx := l.timeout(5 * time.Minute)
		recreated := make(chan struct{})
		var watches sync.WaitGroup
		for _, isSlow := range []bool{false, true} {
			for _, events := range []iter.Seq2[Event[int], error]{
				stock.Watch(ctx, "tea"), stock.Watch(ctx, "absent"),
				stock.WatchPrefix(ctx, ""), withFeeds.WatchPrefix(ctx, ""),
			} {
				watches.Go(func() {
					var last error
					for event, err := range events {
						last = err
						if event.Value == 2 {
							l.T.Error("a watch of the old table sees the new one")
						}
						if isSlow {
							<-recreated
						}
					}
					wantError(l.T, last, ErrTableDropped)
				})
			}
		}
		watches.Go(func() {
			response := httptest.NewRecorder()
			stock.ServeHTTP(response, httptest.NewRequestWithContext(ctx, "GET", "/?watch=true", nil))
			if body := response.Body.String(); !strings.Contains(body, "table_dropped") || ctx.Err() != nil {
				l.T.Errorf("the HTTP watch ends with %q", body)
			}
		})
		time.Sleep(time.Second)
		l.operate(fsm.DropTable{Name: "stock"})
		must(l.T, l.deploy(3, withStock(Options{})))
		l.wantAbsent(&apiTables{numbers: stock}, "tea")
		must(l.T, stock.Set(l.ctx, "tea", 2))
		close(recreated)
		watches.Wait()

		for event, err := range withFeeds.WatchPrefix(ctx, "") {
			if err != nil || event.Value != 2 {
				l.T.Errorf("a watch of the new table starts with %+v, %v", event, err)
			}
			break
		}
	})
}

func TestDrop_FreesTheDiskOfEveryReplica(t *testing.T) {
	runDeploy(t, func(l *deployLab) {
		var files *Table[string]
		withFiles := func(node *clusterkit.ClusterKit) { files = New[string](node, "files", Options{TTL: time.Hour}) }
		must(l.T, l.deploy(3, withFiles))
		values := make(map[string]string)
		for range 2000 {
			var name strings.Builder // With long names, the expiry index takes half of the space.
			for range 20 {
				name.WriteString(rand.Text())
			}
			values[name.String()] = ""
		}
		must(l.T, files.SetMany(l.ctx, values), l.on(1).numbers.Set(l.ctx, "kept", 1), l.deploy(3, withoutStock))
		awaitSizes := func(isExpected func(bytes int64) bool) {
			for node := 1; node <= 3; node++ {
				l.Await(20*time.Second, fmt.Sprint("the size of the data on node ", node), func() bool {
					stats, err := Stats(l.kit(node))
					return err == nil && isExpected(stats.DiskBytes)
				})
			}
		}
		for node := 1; node <= 3; node++ {
			must(l.T, l.on(node).numbers.service.Server().Storage().Flush(l.ctx))
		}
		awaitSizes(func(bytes int64) bool { return bytes > 1800<<10 })

		l.Stop(3)
		l.operate(fsm.DropTable{Name: "files"})
		time.Sleep(100 * time.Millisecond)
		must(l.T, l.deploy(3, withFiles), l.deploy(2, withoutStock))
		awaitSizes(func(bytes int64) bool { return bytes < 200<<10 })
		counts, err := files.CountLocal(l.ctx)
		must(l.T, err)
		for partition, count := range counts {
			if count > 0 {
				l.T.Errorf("the new table has %d keys in partition %d", count, partition)
			}
		}
		l.wantNumber(l.on(2), "kept", 1)
	})
}

func TestDrop_EndsAScanAlthoughTheNameIsUsedAgain(t *testing.T) {
	runDeploy(t, func(l *deployLab) {
		values := make(map[string]int)
		for i := range 1000 {
			values[fmt.Sprint("{tag}", i)] = i
		}
		l.operate(l.prepareStock())
		stock := l.dialStock()
		fill := func() bool { return stock.SetMany(l.ctx, values) == nil }
		l.Await(time.Second, "the table works", fill)
		recreate := sync.OnceFunc(func() {
			time.Sleep(time.Second) // The scan fetches one page ahead.
			must(l.T, AdminOf(l.kit(1)).DropTable(l.ctx, "stock"))
			l.operate(l.prepareStock())
			l.Await(time.Second, "the new table works", fill)
		})
		var last error
		for _, last = range stock.Scan(l.ctx, "{tag}") {
			recreate()
		}
		wantError(l.T, last, ErrTableDropped)
	})
}
