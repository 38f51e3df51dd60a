package replica

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

// useFeeds makes the next watches of the tables' routers subscribe to feeds.
func useFeeds(t *testing.T, tables ...*Table[string]) {
	for _, table := range tables {
		occupyWatches(t, table, watch.MinWatchesForFeeds)
	}
}

// countPolls returns the number of requests that wait on the node of a table.
func countPolls(table *Table[string]) (polls int) {
	table.service.Server().Inspect(func(e *engine.Engine) { polls = e.Status().Tables.Operations })
	return polls
}

func TestWatchPrefix_ManyWatchesShareTheirPolls(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		const watches, partitions = 100, 6
		remote, c := l.dial()
		defer c.Close()
		ctx, cancel := context.WithCancel(l.T.Context())
		var consumers sync.WaitGroup
		defer consumers.Wait()
		defer cancel()
		// The prefixes have more lengths than one feed takes.
		prefix := func(i int) string { return fmt.Sprintf("%0*d/", 2+i%(protocol.MaxFilterLengths+1), i) }
		var mirrors []*mirror
		for i := range watches {
			m := newMirror(l.T)
			mirrors = append(mirrors, m)
			consumers.Go(func() { m.follow(ctx, remote, prefix(i), func() bool { return false }) })
		}
		time.Sleep(time.Minute)
		if polls := countPolls(l.table()); polls != 2*partitions {
			l.T.Errorf("the watches make %d polls, want two for each partition", polls)
		}

		before := l.Net.SentTo(notesClientIP)
		l.overflowLog()
		if received := l.Net.SentTo(notesClientIP) - before; received > 100<<10 {
			l.T.Errorf("the client received %d bytes while other keys changed", received)
		}
		time.Sleep(time.Minute)
		for i := range watches {
			must(l.T, l.table().Set(ctx, prefix(i)+"k", "1"))
		}
		time.Sleep(time.Second)
		cancel()
		consumers.Wait()
		for i, m := range mirrors {
			if len(m.values) != 1 || m.resyncs > 0 {
				l.T.Errorf("watch %d has %v after %d resyncs", i, m.values, m.resyncs)
			}
		}
		time.Sleep(time.Second)
		if polls := countPolls(l.table()); polls != 0 {
			l.T.Errorf("%d polls outlive their watches", polls)
		}

		useFeeds(l.T, remote)
		resumeCtx, cancel := context.WithTimeout(l.T.Context(), time.Minute)
		defer cancel()
		// The cursor has kept up in the partitions that had no event.
		resumed := l.read(remote.WatchPrefix(resumeCtx, prefix(0), ResumeFrom(mirrors[0].cursor)))
		defer resumed.stop()
		must(l.T, l.table().Set(l.T.Context(), prefix(0)+"k", "2"))
		resumed.want(EventPut, prefix(0)+"k", "2")

		// The watch has now subscribed. It must not have joined a feed that has ended.
		must(l.T, l.table().Set(l.T.Context(), prefix(0)+"k", "3"))
		resumed.want(EventPut, prefix(0)+"k", "3")
	})
}

func TestWatchPrefix_StalledSubscriberDelaysNoOther(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx, table := l.T.Context(), l.table()
		useFeeds(l.T, table)
		stalled, current := l.read(table.WatchPrefix(ctx, "{t}")), l.read(table.WatchPrefix(ctx, "{t}"))
		defer stalled.stop()
		defer current.stop()
		stalled.want(EventSynced, "", "")
		current.want(EventSynced, "", "")
		write := func(from, to int) {
			for i := from; i < to; i++ {
				value := fmt.Sprintf("%01000d", i)
				must(l.T, table.Set(ctx, "{t}", value))
				current.want(EventPut, "{t}", value)
			}
		}
		// The feed holds some of these changes, and the watch then reads the others from the log.
		write(0, 50)
		for i := range 50 {
			stalled.want(EventPut, "{t}", fmt.Sprintf("%01000d", i))
		}
		write(50, 2000)
		for i := 50; ; i++ {
			event := stalled.nextEvent()
			if event.Type == EventResync {
				break
			}
			if event.Value != fmt.Sprintf("%01000d", i) || i == 1999 {
				l.T.Fatalf("event %d is %v %q", i, event.Type, strings.TrimLeft(event.Value, "0"))
			}
		}
	})
}

func TestWatchPrefix_SubscriberReportsOutageAndClose(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx := l.T.Context()
		remote, c := l.dial()
		defer c.Close()
		useFeeds(l.T, remote)
		watch := l.read(remote.WatchPrefix(ctx, "k"))
		defer watch.stop()
		watch.want(EventSynced, "", "")
		l.Net.Isolate(notesClientIP)
		_ = watch.wantUnavailable(15 * time.Second)
		must(l.T, l.table().Set(ctx, "k", "1"))
		l.Net.Heal()
		if event := watch.nextEvent(); event.Value != "1" {
			l.T.Errorf("got %+v, want the write during the outage", event)
		}
		must(l.T, c.Close())
		_, err, _ := watch.next()
		for errors.Is(err, ErrUnavailable) {
			_, err, _ = watch.next()
		}
		if !errors.Is(err, client.ErrClosed) {
			l.T.Errorf("got %v, want client.ErrClosed", err)
		}
	})
}

func TestWatchPrefix_FeedsStayWithinTheGrantsOfARole(t *testing.T) {
	runAPI(t, apiConfig{adjust: configureRoles, volatile: true}, func(l *apiLab) {
		numbers := l.dialAs("tenant").numbers
		defer occupyWatches(l.T, numbers, watch.MinWatchesForFeeds)()
		prefixes := []string{"{a}/own/1", "{a}/own/2", "{a}/own/3", "{a}/shared/1", "{a}/shared/2"}
		var watches sync.WaitGroup
		for _, prefix := range prefixes {
			watches.Go(func() {
				for event, err := range numbers.WatchPrefix(l.timeout(time.Minute), prefix) {
					if event.Type != EventSynced {
						if err != nil || event.Key != prefix {
							l.T.Errorf("the watch of %q got %+v, %v", prefix, event, err)
						}
						return
					}
				}
			})
		}
		time.Sleep(10 * time.Second)
		l.wantMetric(2, "table_watchers", `table="numbers"`) // Each grant has one feed.
		for _, prefix := range prefixes {
			must(l.T, l.on(1).numbers.Set(l.ctx, prefix, 1))
		}
		watches.Wait()
		l.wantMetric(0, "table_errors_total", `reason="denied"`)
	})
}
