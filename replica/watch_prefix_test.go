package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

// mirror is a consumer for keys whose values count up by one. It fails the test on a gap or a repetition.
type mirror struct {
	t      *testing.T
	values map[string]string
	synced bool
	// cursor has been through its text form.
	cursor  Cursor
	resyncs int
}

func newMirror(t *testing.T) *mirror { return &mirror{t: t, values: make(map[string]string)} }

func (m *mirror) apply(event Event[string]) {
	previous, known := m.values[event.Key]
	switch event.Type {
	case EventPut:
		number, _ := strconv.Atoi(previous)
		want := strconv.Itoa(number + 1)
		if (known || m.synced) && event.Value != want {
			m.t.Errorf("key %q went from %q to %q", event.Key, previous, event.Value)
		}
		m.values[event.Key] = event.Value
	case EventDelete, EventExpire:
		if !known {
			m.t.Errorf("%v of the unknown key %q", event.Type, event.Key)
		}
		delete(m.values, event.Key)
	case EventSynced:
		m.synced = true
	case EventResync:
		clear(m.values)
		m.synced = false
		m.resyncs++
	}
	if event.Cursor.IsZero() == m.synced {
		m.t.Errorf("%v has the cursor %q while synced=%v", event.Type, event.Cursor, m.synced)
	}
	if err := m.cursor.UnmarshalText([]byte(event.Cursor.String())); err != nil {
		m.t.Error(err)
	}
}

// follow applies events until ctx is done. It resumes in a new watch whenever restart returns true.
func (m *mirror) follow(ctx context.Context, table *Table[string], prefix string, restart func() bool) {
	for ctx.Err() == nil {
		for event, err := range table.WatchPrefix(ctx, prefix, ResumeFrom(m.cursor)) {
			if err != nil {
				if ctx.Err() == nil && !errors.Is(err, ErrUnavailable) {
					m.t.Error(err)
					return
				}
				continue
			}
			m.apply(event)
			if restart() && m.synced {
				break
			}
		}
	}
}

// countUp increments and deletes random keys of the model until ctx is done. Most log entries have several keys.
func (l notesLab) countUp(ctx context.Context, model map[string]string, pause time.Duration) {
	keys := slices.Sorted(maps.Keys(model))
	random := rand.New(rand.NewPCG(1, 2))
	table := l.table()
	for ctx.Err() == nil {
		batch := make(map[string]string)
		for range 20 {
			key := keys[random.IntN(len(keys))]
			number, _ := strconv.Atoi(model[key])
			batch[key] = strconv.Itoa(number + 1)
		}
		deleted := keys[random.IntN(len(keys))]
		if err := errors.Join(table.SetMany(l.T.Context(), batch), table.Delete(l.T.Context(), deleted)); err != nil {
			l.T.Error(err)
			return
		}
		maps.Copy(model, batch)
		delete(model, deleted)
		time.Sleep(pause)
	}
}

func (l notesLab) fillModel(model map[string]string, prefix string, n int) {
	for _, key := range l.fill(prefix, n, "1") {
		model[key] = "1"
	}
}

func TestWatchPrefix_DeliversEveryChangeOnceThroughFaults(t *testing.T) {
	t.Run("own polls", func(t *testing.T) { watchThroughFaults(t, func(*testing.T, ...*Table[string]) {}) })
	t.Run("feeds", func(t *testing.T) { watchThroughFaults(t, useFeeds) })
}

func watchThroughFaults(t *testing.T, prepare func(*testing.T, ...*Table[string])) {
	runNotes(t, 3, func(l notesLab) {
		model := make(map[string]string)
		l.fillModel(model, "k", 4000)
		l.fillModel(model, "{t}", 1200)
		remote, c := l.dial()
		defer c.Close()
		prepare(l.T, l.table(), remote)
		var writer, consumers sync.WaitGroup
		writing, stopWriting := context.WithCancel(l.T.Context())
		watching, stopWatching := context.WithCancel(l.T.Context())
		defer consumers.Wait()
		defer stopWatching()
		defer writer.Wait()
		defer stopWriting()
		writer.Go(func() { l.countUp(writing, model, 50*time.Millisecond) })

		never := func() bool { return false }
		often := func() bool { return rand.IntN(10) == 0 }
		slowly := func() bool { time.Sleep(time.Millisecond); return false }
		tests := []struct {
			table   *Table[string]
			prefix  string
			restart func() bool
			mirror  *mirror
		}{
			{l.table(), "", never, newMirror(l.T)},
			{remote, "", slowly, newMirror(l.T)},
			{remote, "k", often, newMirror(l.T)},
			{l.table(), "{t}", often, newMirror(l.T)},
			{remote, "k01", never, newMirror(l.T)},
		}
		for _, test := range tests {
			consumers.Go(func() { test.mirror.follow(watching, test.table, test.prefix, test.restart) })
		}
		var single Entry[string]
		consumers.Go(func() {
			for event, err := range remote.Watch(watching, "{t}00000") {
				if err != nil {
					continue
				}
				if event.Type == EventPut && event.Revision <= single.Revision {
					l.T.Errorf("Watch went from revision %d to %d", single.Revision, event.Revision)
				}
				single = event.Entry
			}
		})
		// The first split happens during the listing of the slow consumer.
		faults := append([]func(){func() { l.split(1) }}, l.disturbances()...)
		for _, fault := range faults {
			time.Sleep(500 * time.Millisecond)
			fault()
		}
		stopWriting()
		writer.Wait()
		model["{t}00000"] = "1"
		must(l.T, l.table().Delete(watching, "{t}00000"))
		must(l.T, l.table().Set(watching, "{t}00000", "1"))
		time.Sleep(time.Minute) // The slow consumer needs at most that for the remaining events.
		stopWatching()
		consumers.Wait()
		if single.Value != model["{t}00000"] {
			l.T.Errorf("Watch ended with %q, want %q", single.Value, model["{t}00000"])
		}
		for i, test := range tests {
			want := maps.Clone(model)
			maps.DeleteFunc(want, func(key, _ string) bool { return !strings.HasPrefix(key, test.prefix) })
			if !test.mirror.synced || !maps.Equal(test.mirror.values, want) {
				l.T.Errorf("consumer %d has %d keys that differ from the %d of the model",
					i, len(test.mirror.values), len(want))
			}
		}
	})
}

// overflowLog writes more than RetainBytes to keys that no test watches.
func (l notesLab) overflowLog() {
	for range 8 {
		l.fill("~", 60, strings.Repeat("x", 8<<10))
		time.Sleep(time.Second)
	}
}

func TestWatchPrefix_ResyncsOnlyWhenBehind(t *testing.T) {
	runNotes(t, 3, func(l notesLab) {
		ctx, table := l.T.Context(), l.table()
		must(l.T, table.Set(ctx, "k", "1"))
		stalled, current := l.read(table.WatchPrefix(ctx, "k")), l.read(table.WatchPrefix(ctx, "k"))
		defer stalled.stop()
		defer current.stop()
		var cursor Cursor
		for _, watch := range []eventReader{stalled, current} {
			watch.want(EventPut, "k", "1")
			cursor = watch.want(EventSynced, "", "").Cursor
		}
		var writer sync.WaitGroup
		defer writer.Wait()
		writer.Go(func() {
			l.overflowLog()
			time.Sleep(watch.MinPrefixPollTimeout)
			l.Crash(3)
			must(l.T, table.Set(ctx, "k", "2"))
		})
		current.want(EventPut, "k", "2")

		resumed := l.read(table.WatchPrefix(ctx, "k", ResumeFrom(cursor)))
		defer resumed.stop()
		for _, watch := range []eventReader{stalled, resumed} {
			watch.want(EventResync, "", "")
			watch.want(EventPut, "k", "2")
			watch.want(EventSynced, "", "")
		}
	})
}

func TestWatchPrefix_FinishesListingThatOutlastsTheLog(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		model := make(map[string]string)
		l.fillModel(model, "{t}", 20*watch.ListingPageRecords)
		m := newMirror(l.T)
		count := 0
		for event, err := range l.table().WatchPrefix(l.T.Context(), "{t}0") {
			must(l.T, err)
			m.apply(event)
			if m.synced || m.resyncs > 0 {
				break
			}
			if count++; count%watch.ListingPageRecords == 0 {
				l.fill("{t}~", 1, strings.Repeat("x", 200<<10))
				time.Sleep(time.Second)
			}
		}
		if !m.synced {
			l.T.Errorf("the listing restarted after %d keys", count)
		}
	})
}

func TestWatchPrefix_CatchesUpWithMoreLargeBatchesThanItMayHold(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		l.split(2)
		watch := l.read(l.table().WatchPrefix(l.T.Context(), ""))
		defer watch.stop()
		watch.want(EventSynced, "", "")
		want := l.fill("", 500, strings.Repeat("x", 1300))
		time.Sleep(time.Minute)
		var got []string
		for range want {
			got = append(got, watch.nextEvent().Key)
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			l.T.Errorf("got the keys %q", got)
		}
	})
}

func TestWatchPrefix_ResumesFromEveryEventAcrossSplit(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx, table := l.T.Context(), l.table()
		watch := l.read(table.WatchPrefix(ctx, ""))
		defer watch.stop()
		cursors := []Cursor{watch.want(EventSynced, "", "").Cursor}
		var keys []string
		for range l.fill("", 40, "x") {
			event := watch.nextEvent()
			keys = append(keys, event.Key)
			cursors = append(cursors, event.Cursor)
		}
		l.split(2)
		for i, cursor := range cursors {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			var got []string
			for event, err := range table.WatchPrefix(ctx, "", ResumeFrom(cursor)) {
				if err == nil {
					got = append(got, event.Key)
				}
			}
			cancel()
			slices.Sort(got)
			if want := slices.Sorted(slices.Values(keys[i:])); !slices.Equal(got, want) {
				l.T.Errorf("cursor %d: got %q, want %q", i, got, want)
			}
		}
		if err := errorOfFirst(table.WatchPrefix(ctx, "other", ResumeFrom(cursors[0]))); !errors.Is(err, ErrInvalid) {
			l.T.Errorf("cursor of another prefix: %v, want ErrInvalid", err)
		}
	})
}

func TestWatchPrefix_PollsRarelyWhileIdle(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		const watches, partitions = 100, 6
		remote, c := l.dial()
		defer c.Close()
		ctx, cancel := context.WithCancel(l.T.Context())
		var consumers sync.WaitGroup
		for i := range watches {
			consumers.Go(func() { newMirror(l.T).follow(ctx, remote, fmt.Sprint(i), func() bool { return false }) })
		}
		time.Sleep(time.Minute)
		before := l.Net.SentTo(notesClientIP)
		time.Sleep(time.Minute)
		const responseBytes = 50
		if received := l.Net.SentTo(notesClientIP) - before; received > 3*watches*partitions*responseBytes {
			l.T.Errorf("the idle client received %d bytes in a minute", received)
		}
		cancel()
		consumers.Wait()
	})
}

func TestCursor_SurvivesJSON(t *testing.T) {
	want := Cursor{watch.NewCursor("c", protocol.Range{Table: "t"}, make([]watch.Offset, 3))}
	encoded, err := json.Marshal(want)
	if err != nil {
		t.Fatal(err)
	}
	var got Cursor
	err = json.Unmarshal(encoded, &got)
	if err != nil || got.String() != want.String() {
		t.Errorf("got %q and error %v, want %q", got, err, want)
	}
}
