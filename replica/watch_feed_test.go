package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/replog"
)

// useFeeds makes the next watches of the tables' routers subscribe to feeds.
func useFeeds(tables ...*Table[string]) {
	for _, table := range tables {
		table.router.watches.Add(minWatchesForFeeds)
	}
}

func countFeeds(r *router) (feeds, subscribers int) {
	r.feeds.mu.Lock()
	defer r.feeds.mu.Unlock()
	for _, list := range r.feeds.byKey {
		for _, f := range list {
			feeds++
			subscribers += f.subscribers
		}
	}
	return feeds, subscribers
}

// feedConsumer is the watch of a subscription in a model whose entry i has the revision i.
type feedConsumer struct {
	subscription
	// position is the index up to which the consumer has checked the changes.
	position uint64
}

func (c *feedConsumer) check(t *rapid.T, log []protocol.Record) {
	through := c.subscription.position().Index
	var want, got []uint64
	for _, change := range log[c.position:through] {
		if strings.HasPrefix(change.Name, c.prefix) {
			want = append(want, change.Revision)
		}
	}
	changes, _ := c.take()
	for _, change := range changes {
		got = append(got, change.Revision)
	}
	if !slices.Equal(got, want) {
		t.Fatalf("prefix %q got the changes %v in (%d, %d], want %v", c.prefix, got, c.position, through, want)
	}
	c.position = through
}

func TestFeed_GivesEachSubscriberExactlyItsChanges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const entries, entriesPerEpoch = 60, 25
		at := func(index uint64) replog.Position {
			return replog.Position{Epoch: 1 + index/entriesPerEpoch, Index: index}
		}
		names := rapid.StringMatching("[ab]{0,3}")
		var log []protocol.Record
		for i := range uint64(entries) {
			value := make([]byte, rapid.SampledFrom([]int{0, smallBatchBytes / 4}).Draw(t, "size"))
			log = append(log, protocol.Record{Name: names.Draw(t, "name"), Revision: i + 1, Value: value})
		}
		f := newFeed(nil, feedKey{})
		var consumers []*feedConsumer
		var request *protocol.Request
		t.Repeat(map[string]func(*rapid.T){
			"join": func(t *rapid.T) {
				c := &feedConsumer{position: rapid.Uint64Range(0, entries).Draw(t, "position")}
				c.prefix = names.Draw(t, "prefix")
				c.ownPosition = at(c.position)
				c.revision = c.position
				c.ready = make(chan int, 1000)
				consumers = append(consumers, c)
				f.add(&c.subscription)
			},
			"leave": func(t *rapid.T) {
				if i := rapid.IntRange(0, 9).Draw(t, "consumer"); i < len(consumers) && consumers[i].feed != nil {
					f.remove(&consumers[i].subscription)
				}
			},
			"take": func(t *rapid.T) {
				if i := rapid.IntRange(0, 9).Draw(t, "consumer"); i < len(consumers) {
					consumers[i].check(t, log)
				}
			},
			"poll": func(*rapid.T) {
				if f.changed && f.subscribers > 0 {
					request = new(f.rebuildRequest())
				}
			},
			"respond": func(t *rapid.T) {
				if request == nil {
					return
				}
				through := min(f.position.Index+rapid.Uint64Range(0, 10).Draw(t, "entries"), entries)
				changes := slices.DeleteFunc(slices.Clone(log[f.position.Index:through]), func(r protocol.Record) bool {
					return !strings.HasPrefix(r.Name, request.Range.Prefix) || !request.Filter.Matches([]byte(r.Name))
				})
				f.distribute(changes, at(through), request.Filter.Lengths)
			},
		})
		for _, c := range consumers {
			if c.size > smallBatchBytes {
				t.Fatalf("a subscriber holds %d bytes", c.size)
			}
			c.check(t, log)
		}
	})
}

func TestFeed_DropsSubscriberWhoseEntriesMayBeLost(t *testing.T) {
	f := newFeed(nil, feedKey{})
	early := &subscription{ownPosition: replog.Position{Epoch: 1, Index: 5}, ready: make(chan int, 1)}
	late := &subscription{ownPosition: replog.Position{Epoch: 1, Index: 9}, ready: make(chan int, 1)}
	f.add(early)
	f.add(late)
	f.distribute(nil, replog.Position{Epoch: 2, Index: 12}, f.rebuildRequest().Filter.Lengths)
	if early.position().Index != 12 || late.feed != nil || late.position().Index != 9 {
		t.Errorf("got the positions %v and %v, want 12 in the feed and 9 outside", early.position(), late.position())
	}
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
		if feeds, subscribers := countFeeds(remote.router); feeds != 2*partitions || subscribers != watches*partitions {
			l.T.Errorf("%d feeds have %d subscribers", feeds, subscribers)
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
		if feeds, _ := countFeeds(remote.router); feeds != 0 {
			l.T.Errorf("%d feeds outlive their watches", feeds)
		}

		// The cursor has kept up in the partitions that had no event.
		resumed := l.read(remote.WatchPrefix(l.T.Context(), prefix(0), ResumeFrom(mirrors[0].cursor)))
		defer resumed.stop()
		must(l.T, l.table().Set(l.T.Context(), prefix(0)+"k", "2"))
		resumed.want(EventPut, prefix(0)+"k", "2")
	})
}

func TestWatchPrefix_StalledSubscriberDelaysNoOther(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx, table := l.T.Context(), l.table()
		useFeeds(table)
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
		useFeeds(remote)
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
