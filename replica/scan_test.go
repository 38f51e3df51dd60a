package replica

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"net"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
)

// notesLab is a cluster with a table of strings, and with the least memory for its log.
type notesLab struct{ *lab[*Table[string]] }

const notesClientIP = "10.0.1.1"

func runNotes(t *testing.T, nodes int, test func(l notesLab)) {
	declare := func(node *clusterkit.ClusterKit) *Table[string] {
		if err := Configure(node, NodeOptions{RetainBytes: 1 << 20}); err != nil {
			t.Error(err)
		}
		return New[string](node, "notes", Options{})
	}
	runLab(t, nodes, true, declare, func(l *lab[*Table[string]]) { test(notesLab{l}) })
}

func (l notesLab) table() *Table[string] { return l.Running()[1].App }

// dial returns the table in a new client, which the caller must close.
func (l notesLab) dial() (*Table[string], *client.Client) {
	host := l.Net.Host(notesClientIP)
	c, err := client.New([]string{nodeIP(1) + ":8080"}, client.WithLogger(slog.New(slog.DiscardHandler)),
		client.WithDialer(func(ctx context.Context, _, address string) (net.Conn, error) {
			return host.DialContext(ctx, address)
		}))
	must(l.T, err)
	table, err := Dial[string](c, "notes", Options{})
	must(l.T, err)
	return table, c
}

// fill stores n keys with the prefix, and returns them in order.
func (l notesLab) fill(prefix string, n int, value string) []string {
	values := make(map[string]string)
	for i := range n {
		values[fmt.Sprintf("%s%05d", prefix, i)] = value
	}
	must(l.T, l.table().SetMany(l.T.Context(), values))
	return slices.Sorted(maps.Keys(values))
}

// split doubles the number of partitions a number of times.
func (l notesLab) split(times int) {
	l.T.Helper()
	kit := l.Running()[1].Kit
	for range times {
		l.Healthy()
		l.Split(2 * len(kit.Snapshot().Partitions))
	}
}

func (l notesLab) wantKeys(keys iter.Seq2[string, error], want []string) {
	l.T.Helper()
	var got []string
	for key, err := range keys {
		must(l.T, err)
		got = append(got, key)
	}
	if !slices.Equal(got, want) {
		l.T.Errorf("got %d keys, want %d: %.200s", len(got), len(want), strings.Join(got, " "))
	}
}

func TestScan_SelectsKeysInOrder(t *testing.T) {
	runNotes(t, 3, func(l notesLab) {
		ctx := l.T.Context()
		plain, tagged := l.fill("a/", 5000, "x"), l.fill("{t}/", 300, "y")
		remote, c := l.dial()
		defer c.Close()
		for _, table := range []*Table[string]{l.table(), remote} {
			l.wantKeys(table.Keys(ctx, ""), slices.Concat(plain, tagged))
			l.wantKeys(table.Keys(ctx, "{t}"), tagged)
			l.wantKeys(table.Keys(ctx, "{t"), tagged)
			l.wantKeys(table.Keys(ctx, "b"), nil)
			l.wantKeys(table.Keys(ctx, "a/", After(plain[9]), Limit(7)), plain[10:17])
			l.wantKeys(table.Keys(ctx, "a/", After(plain[4990]), Limit(100)), plain[4991:])
			l.wantKeys(table.Keys(ctx, "", Reverse()), reversed(slices.Concat(plain, tagged)))
			l.wantKeys(table.Keys(ctx, "{t}", Reverse(), After("")), reversed(tagged))
			l.wantKeys(table.Keys(ctx, "{t}", Limit(50), Reverse()), reversed(tagged[250:]))
			l.wantKeys(table.Keys(ctx, "a/", After(plain[17]), Limit(7), Reverse()), reversed(plain[10:17]))
			l.wantKeys(table.Keys(ctx, "a/", Reverse(), After(plain[9]), Limit(100)), reversed(plain[:9]))
			if err := errorOfFirst(table.Scan(ctx, "", Limit(-1))); !errors.Is(err, ErrInvalid) {
				l.T.Errorf("negative limit: %v, want ErrInvalid", err)
			}
		}
		if deleted, err := remote.DeletePrefix(ctx, "a/"); deleted != len(plain) || err != nil {
			l.T.Errorf("DeletePrefix returned %d, %v; want %d", deleted, err, len(plain))
		}
		l.wantKeys(remote.Keys(ctx, ""), tagged)
	})
}

func reversed(keys []string) []string {
	keys = slices.Clone(keys)
	slices.Reverse(keys)
	return keys
}

// scanOrder is a direction of scans.
type scanOrder struct {
	option ScanOption
	// arrange puts ascending keys into the order of the scan.
	arrange func([]string) []string
}

func inBothOrders(t *testing.T, nodes int, test func(l notesLab, order scanOrder)) {
	for name, order := range map[string]scanOrder{
		"forward": {ScanOption{}, slices.Clone[[]string]}, "reverse": {Reverse(), reversed},
	} {
		t.Run(name, func(t *testing.T) { runNotes(t, nodes, func(l notesLab) { test(l, order) }) })
	}
}

func TestScan_ContinuesAfterAnyKeyOfThePrefix(t *testing.T) {
	inBothOrders(t, 1, func(l notesLab, order scanOrder) {
		ctx, table := l.T.Context(), l.table()
		keys := []string{"", strings.Repeat("\xff", MaxKeyBytes)}
		for _, first := range []string{"\x00", "a", "{t}", "\xff"} {
			for _, rest := range []string{"", "\x00", "\x00\x00", "\x00\xff", "a", "\xff", "\xff\x00"} {
				keys = append(keys, first+rest)
			}
		}
		slices.Sort(keys)
		for _, key := range keys {
			must(l.T, table.Set(ctx, key, "x"))
		}
		must(l.T, table.Set(ctx, "a\x01expired", "x", WithTTL(time.Second)))
		time.Sleep(2 * time.Second)
		for _, prefix := range []string{"", "\x00", "a", "a\x00", "{t}", "\xff"} {
			isOutside := func(key string) bool { return !strings.HasPrefix(key, prefix) }
			want := order.arrange(slices.DeleteFunc(slices.Clone(keys), isOutside))
			for _, after := range keys {
				scan := table.Keys(ctx, prefix, After(after), order.option)
				switch {
				case after == "":
					l.wantKeys(scan, want)
				case !isOutside(after):
					l.wantKeys(scan, want[slices.Index(want, after)+1:])
				case !errors.Is(errorOfFirst(scan), ErrInvalid):
					l.T.Errorf("the scan of %q after %.10q is not ErrInvalid", prefix, after)
				}
			}
		}
		err := errorOfFirst(table.Scan(ctx, "{t}/", After("17"), order.option))
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), `"17", which lacks its prefix "{t}/"`) {
			l.T.Errorf("got %v, want ErrInvalid with the key and the prefix", err)
		}
	})
}

// disturbances returns a failover, a restart, a split, a move and a graceful stop, in that order.
func (l notesLab) disturbances() []func() {
	return []func(){
		func() { l.Crash(3) },
		func() { l.Start(3) },
		func() { l.split(1) },
		func() { l.Start(4); l.Healthy() },
		func() { l.Stop(2) },
	}
}

func TestScan_ReturnsEachKeyOnceThroughFaultsAndOverwrites(t *testing.T) {
	inBothOrders(t, 3, func(l notesLab, order scanOrder) {
		ctx := l.T.Context()
		keys := l.fill("", 12000, "old")
		remote, c := l.dial()
		defer c.Close()
		pending := l.disturbances()
		var got []string
		for entry, err := range remote.Scan(ctx, "", order.option) {
			must(l.T, err)
			if entry.Value != "temporary" {
				got = append(got, entry.Key)
			}
			if len(got)%500 == 100 && len(pending) > 0 {
				pending[0]()
				pending = pending[1:]
				l.fill("", len(keys), "new")
				l.fill("0", 100, "temporary")
			}
		}
		if !slices.Equal(got, order.arrange(keys)) {
			l.T.Errorf("got %d keys, want each of the %d once", len(got), len(keys))
		}
	})
}

func liveHeapBytes() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // The second cycle empties the pools.
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestScan_ReturnsValuesThatExceedTheirShareOfMemory(t *testing.T) {
	inBothOrders(t, 1, func(l notesLab, order scanOrder) {
		ctx := l.T.Context()
		// Each value exceeds its partition's share of the scan's 32 MiB.
		l.split(4)
		keys := order.arrange(l.fill("big", 12, strings.Repeat("v", (32<<20)/96)))
		var got []string
		for entry, err := range l.table().Scan(ctx, "big", order.option) {
			must(l.T, err)
			got = append(got, entry.Key)
		}
		if !slices.Equal(got, keys) {
			l.T.Errorf("got %q, want %q", got, keys)
		}
	})
}

func TestScan_FetchesLittleForSmallLimit(t *testing.T) {
	inBothOrders(t, 3, func(l notesLab, order scanOrder) {
		const valueBytes = 1000
		l.fill("", 2000, strings.Repeat("v", valueBytes))
		remote, c := l.dial()
		defer c.Close()
		must(l.T, errorOfFirst(remote.Keys(l.T.Context(), "")))
		before := l.Net.SentTo(notesClientIP)
		for _, err := range remote.Scan(l.T.Context(), "", Limit(10), order.option) {
			must(l.T, err)
		}
		if received := l.Net.SentTo(notesClientIP) - before; received > 60*valueBytes {
			l.T.Errorf("received %d bytes for 10 values of %d bytes", received, valueBytes)
		}
	})
}

func TestScan_ContinuesAfterUndecodableValue(t *testing.T) {
	declare := func(node *clusterkit.ClusterKit) *Table[int] { return New[int](node, "numbers", Options{}) }
	runLab(t, 1, true, declare, func(l *lab[*Table[int]]) {
		ctx, table := l.T.Context(), l.Running()[1].App
		must(l.T, retyped[string](l.T, table).Set(ctx, "{t}a", "not a number"), table.Set(ctx, "{t}b", 2))
		var got []string
		for entry, err := range table.Scan(ctx, "") {
			got = append(got, fmt.Sprint(entry.Key, " ", entry.Value, err != nil))
		}
		for event, err := range table.WatchPrefix(ctx, "{t}") {
			if event.Type != EventPut {
				break
			}
			got = append(got, fmt.Sprint(event.Key, " ", event.Value, err != nil))
		}
		if want := slices.Repeat([]string{"{t}a 0 true", "{t}b 2 false"}, 2); !slices.Equal(got, want) {
			l.T.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestScan_AppliesTimeoutToEachPage(t *testing.T) {
	runNotes(t, 3, func(l notesLab) {
		keys := l.fill("", 20000, "x")
		remote, c := l.dial()
		defer c.Close()
		count := 0
		var last error
		for _, last = range remote.Keys(l.T.Context(), "") {
			count++
			switch count {
			case 1:
				time.Sleep(2 * l.table().raw.Timeout())
			case 5000:
				l.Net.Isolate(notesClientIP)
			}
		}
		if count < 5000 || count >= len(keys) || !errors.Is(last, ErrUnavailable) {
			l.T.Errorf("the scan ended after %d keys with %v, want ErrUnavailable after the isolation", count, last)
		}
	})
}
