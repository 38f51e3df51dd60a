package tablestate

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skshohagmiah/clusterkit/replica/internal/enginetest"
	"github.com/skshohagmiah/clusterkit/replica/internal/format"
	"github.com/skshohagmiah/clusterkit/replica/internal/protocol"
	"github.com/skshohagmiah/clusterkit/ring"
)

// isInRange is the model of the keys that a scan selects.
func isInRange(name string, r protocol.Range) bool {
	return strings.HasPrefix(name, r.Prefix) && (r.Start == "" || (name < r.Start) == r.Reverse)
}

func sortedNames[V any](values map[string]V, reverse bool) []string {
	names := slices.Sorted(maps.Keys(values))
	if reverse {
		slices.Reverse(names)
	}
	return names
}

func TestScanLookup_PagesAgreeWithASortedModel(t *testing.T) {
	names := rapid.StringOfN(rapid.SampledFrom([]rune("\x00abÿ")), 0, 4, -1)
	sizes := rapid.SampledFrom([]int{0, 3, maxBufferedValueBytes, maxBufferedValueBytes + 1, 7, maxPageBytes / 3})
	rapid.Check(t, func(t *rapid.T) {
		initial := rapid.IntRange(1, 3).Draw(t, "initial")
		partitions := initial << rapid.IntRange(0, 2).Draw(t, "splits")
		buckets := partitions << rapid.IntRange(0, 3).Draw(t, "bucket bits")
		l := format.Layout{InitialPartitions: initial, Partitions: partitions, Buckets: buckets}
		l.Partitions = min(l.Partitions, 2*l.InitialPartitions)
		partition, _ := l.Locate(ring.XXHash64, "a")
		query := protocol.Range{
			Table: "t", Prefix: rapid.SampledFrom([]string{"", "", "a", "\x00", "ab"}).Draw(t, "prefix"),
			Start: rapid.OneOf(rapid.Just(""), names).Draw(t, "start"), Reverse: rapid.Bool().Draw(t, "reverse"),
			Limit: rapid.IntRange(1, 20).Draw(t, "limit"), KeysOnly: rapid.Bool().Draw(t, "keysOnly"),
		}
		state := format.AppliedState{Revision: 9}
		store := enginetest.Store{string(l.StateKey(partition)): state.Encode()}
		model := make(map[string]format.Record)
		for i, name := range rapid.SliceOfN(names, 20, 80).Draw(t, "names") {
			r := format.Record{Revision: uint64(i + 1), Value: bytes.Repeat([]byte{byte(i + 1)}, sizes.Draw(t, "size"))}
			owner, ordinal := l.Locate(ring.XXHash64, name)
			store[string(format.DataKey(ordinal, "t", name))] = append(r.AppendHeader(nil), r.Value...)
			store[string(format.DataKey(ordinal, "tt", name))] = r.AppendHeader(nil)
			if query.KeysOnly {
				r.Value = nil
			}
			if owner == partition && isInRange(name, query) {
				model[name] = r
			}
		}

		remaining := sortedNames(model, query.Reverse)
		for more := true; more; {
			s := newScanLookup(query)
			bound := rapid.SampledFrom([]string{"", format.QualifiedName("t", "b"), "u"}).Draw(t, "prefetch")
			s.prefetch, _ = s.names.Divide(bound, query.Reverse)
			s.span = l.Span(partition)
			s.stateKey = l.StateKey(partition)
			s.firstOrdinal, s.lastOrdinal = l.Ordinals(partition)
			if err := (&lookup{scan: s}).Run(store); err != nil || s.state != state {
				t.Fatalf("got the state %+v, %v, want %+v", s.state, err, state)
			}
			s.cutToPage()
			size := 0
			for i, got := range s.records {
				if len(remaining) == 0 || i == query.Limit || size >= maxPageBytes {
					t.Fatalf("the page has the extra key %q", got.Name)
				}
				name := remaining[0]
				remaining = remaining[1:]
				sameRecord := got.Revision == model[name].Revision && bytes.Equal(got.Value, model[name].Value)
				if got.Name != format.QualifiedName("t", name) || !sameRecord {
					t.Fatalf("got %q at %d, want %q at %d", got.Name, got.Revision, name, model[name].Revision)
				}
				size += len(got.Name) + len(got.Value)
				query.Start = query.StartAfter(name)
			}
			more = len(remaining) > 0
			if full := len(s.records) == query.Limit || size >= maxPageBytes; s.more != more || (more && !full) {
				t.Fatalf("the page has %d records and more=%v, but %q remain", len(s.records), s.more, remaining)
			}
		}
	})
}

func TestOverlay_CorrectsEveryPinnedLookup(t *testing.T) {
	const keys = "abc"
	rapid.Check(t, func(t *rapid.T) {
		var o overlay
		// states[i] has the revision of each key after entry i. The revision is the index of the entry.
		states := [][len(keys)]uint64{{}}
		var applied uint64
		var pins []uint64
		last := func() uint64 { return uint64(len(states) - 1) }
		t.Repeat(map[string]func(*rapid.T){
			"propose": func(t *rapid.T) {
				next := states[last()]
				for _, k := range rapid.SliceOfN(rapid.IntRange(0, len(keys)-1), 0, 3).Draw(t, "keys") {
					next[k] = last() + 1
					o.put([]byte{keys[k]}, format.Record{Revision: next[k]}, next[k])
				}
				states = append(states, next)
			},
			"apply": func(t *rapid.T) { applied = rapid.Uint64Range(applied, last()).Draw(t, "applied") },
			"start a lookup": func(*rapid.T) {
				o.pin(applied)
				pins = append(pins, applied)
			},
			"finish a lookup": func(t *rapid.T) {
				if len(pins) > 0 {
					i := rapid.IntRange(0, len(pins)-1).Draw(t, "lookup")
					o.unpin(pins[i])
					pins = slices.Delete(pins, i, i+1)
				}
			},
			"": func(t *rapid.T) {
				o.prune(applied)
				oldest := slices.Min(append([]uint64{applied}, pins...))
				for k, want := range states[last()] {
					key := []byte{keys[k]}
					for _, seen := range states[oldest : applied+1] {
						if got := o.current(key, format.Record{Revision: seen[k]}); got.Revision != want {
							t.Fatalf("key %s has revision %d, want %d", key, got.Revision, want)
						}
					}
					if r, kept := o.get(key); kept != (want > oldest) || (kept && r.index != want) {
						t.Fatalf("key %s of entry %d: got %+v, %v with a pin at %d", key, want, r, kept, oldest)
					}
				}
				if oldest == last() && len(o.changes) > 0 {
					t.Fatalf("the idle overlay keeps %v", o.changes)
				}
			},
		})
	})
}
