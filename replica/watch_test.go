package replica

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica/internal/watch"
)

// eventReader pulls the events of a watch.
type eventReader struct {
	l    notesLab
	next func() (Event[string], error, bool)
	stop func()
}

func (l notesLab) read(events iter.Seq2[Event[string], error]) eventReader {
	next, stop := iter.Pull2(events)
	return eventReader{l: l, next: next, stop: stop}
}

func (r eventReader) want(kind EventType, key, value string) Event[string] {
	r.l.T.Helper()
	event, err, _ := r.next()
	if err != nil || event.Type != kind || event.Key != key || event.Value != value {
		r.l.T.Fatalf("got %v %q=%q, %v; want %v %q=%q", event.Type, event.Key, event.Value, err, kind, key, value)
	}
	return event
}

func TestWatch_ReportsStateAndChanges(t *testing.T) {
	runNotes(t, 3, func(l notesLab) {
		ctx := l.T.Context()
		remote, c := l.dial()
		defer c.Close()
		for _, table := range []*Table[string]{l.table(), remote} {
			key := l.read(table.Watch(ctx, "k"))
			defer key.stop()
			key.want(EventDelete, "k", "")
			must(l.T, table.Set(ctx, "k", "1"))
			key.want(EventPut, "k", "1")

			prefix := l.read(table.WatchPrefix(ctx, "k"))
			defer prefix.stop()
			prefix.want(EventPut, "k", "1")
			prefix.want(EventSynced, "", "")
			must(l.T, table.Set(ctx, "other", "1"))
			must(l.T, table.Delete(ctx, "k"))
			key.want(EventDelete, "k", "")
			must(l.T, table.Set(ctx, "k", "2", WithTTL(time.Second)))
			key.want(EventPut, "k", "2")
			key.want(EventDelete, "k", "")
			prefix.want(EventDelete, "k", "")
			prefix.want(EventPut, "k", "2")
			prefix.want(EventExpire, "k", "")
		}
	})
}

// A caller that waits for a lock to be released must hear of it, even if it never saw the lock being taken.
func TestWatch_RepeatsDeleteIfKeyExistedInBetween(t *testing.T) {
	runNotes(t, 3, func(l notesLab) {
		ctx, cancel := context.WithTimeout(l.T.Context(), 3*watch.KeyPollTimeout)
		defer cancel()
		table := l.table()
		key := l.read(table.Watch(ctx, "{k}"))
		defer key.stop()
		key.want(EventDelete, "{k}", "")
		must(l.T, table.Set(ctx, "{k}", "1"))
		must(l.T, table.Delete(ctx, "{k}"))
		key.want(EventDelete, "{k}", "")

		// Writes to other keys of the partition do not repeat it.
		must(l.T, table.Set(ctx, "{k}other", "1"))
		var writer sync.WaitGroup
		defer writer.Wait() // The event can arrive before Set returns.
		writer.Go(func() {
			time.Sleep(watch.KeyPollTimeout * 3 / 2)
			if err := table.Set(ctx, "{k}", "2"); err != nil {
				l.T.Error(err)
			}
		})
		key.want(EventPut, "{k}", "2")
	})
}

// wantUnavailable reads an ErrUnavailable, which must come within the limit.
func (r eventReader) wantUnavailable(limit time.Duration) error {
	r.l.T.Helper()
	started := time.Now()
	event, err, _ := r.next()
	if !errors.Is(err, ErrUnavailable) || time.Since(started) > limit {
		r.l.T.Fatalf("got %v %q, %v after %v; want ErrUnavailable", event.Type, event.Key, err, time.Since(started))
	}
	return err
}

// nextEvent skips the errors of an outage.
func (r eventReader) nextEvent() Event[string] {
	r.l.T.Helper()
	for range 10 {
		if event, err, _ := r.next(); !errors.Is(err, ErrUnavailable) {
			must(r.l.T, err)
			return event
		}
	}
	r.l.T.Fatal("the watch did not resume")
	return Event[string]{}
}

// bothWatches returns a key watch and a prefix watch that have reported that the key "k" is absent.
func (l notesLab) bothWatches(ctx context.Context, table *Table[string]) []eventReader {
	key, prefix := l.read(table.Watch(ctx, "k")), l.read(table.WatchPrefix(ctx, "k"))
	key.want(EventDelete, "k", "")
	prefix.want(EventSynced, "", "")
	return []eventReader{key, prefix}
}

func TestWatch_ReportsOutageAndResumes(t *testing.T) {
	cuts := map[string]func(l notesLab, node string){
		"requests":  func(l notesLab, node string) { l.Net.Cut(notesClientIP, node) },
		"responses": func(l notesLab, node string) { l.Net.Cut(node, notesClientIP) },
		"both":      func(l notesLab, _ string) { l.Net.Isolate(notesClientIP) },
	}
	for name, cut := range cuts {
		t.Run(name, func(t *testing.T) {
			runNotes(t, 3, func(l notesLab) {
				ctx := l.T.Context()
				remote, c := l.dial()
				defer c.Close()
				watches := l.bothWatches(ctx, remote)
				for node := range l.Running() {
					cut(l, nodeIP(node))
				}
				for _, watch := range watches {
					defer watch.stop()
					_ = watch.wantUnavailable(15 * time.Second)
				}
				must(l.T, l.table().Set(ctx, "k", "1"))
				l.Net.Heal()
				for _, watch := range watches {
					if event := watch.nextEvent(); event.Type != EventPut || event.Value != "1" {
						l.T.Errorf("got %+v, want the write during the outage", event)
					}
				}
			})
		})
	}
}

func TestWatch_ReportsLostQuorum(t *testing.T) {
	runNotes(t, 3, func(l notesLab) {
		watches := l.bothWatches(l.T.Context(), l.table())
		l.Net.Isolate(nodeIP(1))
		for _, watch := range watches {
			defer watch.stop()
			_ = watch.wantUnavailable(15 * time.Second)
		}
		l.Net.Heal()
		must(l.T, l.Running()[2].App.Set(l.T.Context(), "k", "1"))
		for _, watch := range watches {
			if event := watch.nextEvent(); event.Type != EventPut {
				l.T.Errorf("got %+v, want the put", event)
			}
		}
	})
}

func TestWatch_EndsWithContextClientOrNode(t *testing.T) {
	runNotes(t, 3, func(l notesLab) {
		ctx, cancel := context.WithCancel(l.T.Context())
		defer cancel()
		remote, c := l.dial()
		for _, test := range []struct {
			ctx   context.Context
			table *Table[string]
			end   func()
			want  error
		}{
			{ctx, remote, cancel, context.Canceled},
			{l.T.Context(), remote, func() { _ = c.Close() }, client.ErrClosed},
			{l.T.Context(), l.Running()[2].App, func() { l.Stop(2) }, clusterkit.ErrStopped},
		} {
			var consumers sync.WaitGroup
			for _, watch := range l.bothWatches(test.ctx, test.table) {
				consumers.Go(func() {
					defer watch.stop()
					_, err, _ := watch.next()
					if _, _, more := watch.next(); more || !errors.Is(err, test.want) {
						l.T.Errorf("got %v and more=%v, want %v as the last error", err, more, test.want)
					}
				})
			}
			time.Sleep(time.Second)
			test.end()
			consumers.Wait()
			// No watch is still counted, so there is room for the maximum.
			release := occupyWatches(l.T, test.table, MaxWatches)
			release()
		}
	})
}

func TestWatch_NoticesRecreatedCluster(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx := l.T.Context()
		remote, c := l.dial()
		defer c.Close()
		watches := l.bothWatches(ctx, remote)
		old := l.read(l.table().WatchPrefix(ctx, "k"))
		cursor := old.want(EventSynced, "", "").Cursor
		old.stop()
		l.Stop(1)
		must(l.T, os.RemoveAll(l.Dir(1)))
		l.Start(1)
		l.Healthy()
		must(l.T, l.table().Set(ctx, "k", "new"))

		// A client stays with its cluster.
		for _, watch := range watches {
			defer watch.stop()
			wantClusterChanged(l.T, "a watch", watch.lastError())
		}
		resumed := l.read(l.table().WatchPrefix(ctx, "k", ResumeFrom(cursor)))
		defer resumed.stop()
		resumed.want(EventResync, "", "")
		resumed.want(EventPut, "k", "new")
		resumed.want(EventSynced, "", "")
	})
}

func TestWatch_RefusesMoreThanTheLimit(t *testing.T) {
	runNotes(t, 1, func(l notesLab) {
		ctx, table := l.T.Context(), l.table()
		occupyWatches(l.T, table, MaxWatches-1)
		if err := errorOfFirst(table.WatchPrefix(ctx, "")); !errors.Is(err, ErrTooManyWatches) {
			l.T.Errorf("watch of all partitions: %v, want ErrTooManyWatches", err)
		}
		for range table.Watch(ctx, "a") {
			if err := errorOfFirst(table.Watch(ctx, "b")); !errors.Is(err, ErrTooManyWatches) {
				l.T.Errorf("second watch: %v, want ErrTooManyWatches", err)
			}
			break
		}
		must(l.T, errorOfFirst(table.Watch(ctx, "b")))
	})
}

func TestWatch_ManyWatchesDelayNothingAndFreeTheirMemory(t *testing.T) {
	runNotes(t, 3, func(l notesLab) {
		const watches = 20_000
		remote, c := l.dial()
		defer c.Close()
		round := func(prefix string) {
			ctx, cancel := context.WithCancel(l.T.Context())
			var started, consumers sync.WaitGroup
			started.Add(watches)
			for i := range watches {
				consumers.Go(func() {
					for event := range remote.Watch(ctx, fmt.Sprint(prefix, i)) {
						if event.Type != 0 {
							started.Done()
						}
					}
				})
			}
			started.Wait()
			time.Sleep(time.Second)
			before := l.Net.SentTo(notesClientIP)
			time.Sleep(10 * time.Second)
			if received := l.Net.SentTo(notesClientIP) - before; received > watches {
				l.T.Errorf("the idle client received %d bytes", received)
			}
			started.Add(1)
			began := time.Now()
			must(l.T, remote.Set(ctx, prefix+"7", "x"))
			started.Wait()
			if elapsed := time.Since(began); elapsed > 50*time.Millisecond {
				l.T.Errorf("a write and its event took %v", elapsed)
			}
			cancel()
			consumers.Wait()
			time.Sleep(time.Second) // The cancellations cross the network.
		}
		round("a") // The runtime keeps the descriptors of the goroutines.
		before := liveHeapBytes()
		round("b")
		if grown := liveHeapBytes() - before; grown > 100*watches {
			l.T.Errorf("the heap has grown by %d bytes for each canceled watch", grown/watches)
		}
	})
}
