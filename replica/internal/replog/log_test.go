package replog

import (
	"math"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// entriesAfter returns one empty entry for each epoch, starting after the given index.
func entriesAfter(index uint64, epochs ...uint64) []Entry {
	var entries []Entry
	for _, epoch := range epochs {
		index++
		entries = append(entries, Entry{Position: Position{epoch, index}})
	}
	return entries
}

// sampleLog returns a log with the base {1, 2} and the entries {1, 3}, {2, 4} and {2, 5}.
func sampleLog() Log {
	log := NewLog(Position{1, 2})
	log.Replace(log.Base(), entriesAfter(2, 1, 2, 2))
	return log
}

func TestLog_Has(t *testing.T) {
	log := sampleLog()
	for position, want := range map[Position]bool{
		{}: false, {1, 1}: false, {1, 2}: true, {2, 2}: false, {1, 3}: true, {1, 4}: false, {2, 5}: true, {2, 6}: false,
	} {
		if got := log.Has(position); got != want {
			t.Errorf("Has(%v) = %v, want %v", position, got, want)
		}
	}
}

func TestLog_EntriesRespectsTheLimits(t *testing.T) {
	log := sampleLog()
	for _, test := range []struct {
		after, through uint64
		maxBytes       int
		want           []Entry
	}{
		{2, 5, math.MaxInt, entriesAfter(2, 1, 2, 2)},
		{3, 4, math.MaxInt, entriesAfter(3, 2)},
		{2, 5, 2 * EntryOverhead, entriesAfter(2, 1, 2)},
		{2, 5, 2*EntryOverhead - 1, entriesAfter(2, 1)},
		{2, 5, 0, entriesAfter(2, 1)},
		{5, 5, math.MaxInt, nil},
		{5, 4, math.MaxInt, nil},
	} {
		if got := log.Entries(test.after, test.through, test.maxBytes); !reflect.DeepEqual(got, test.want) {
			t.Errorf("Entries(%d, %d, %d) = %v, want %v", test.after, test.through, test.maxBytes, got, test.want)
		}
	}
}

func TestLog_Replace(t *testing.T) {
	for name, test := range map[string]struct{ prev, base Position }{
		"appends":                    {Position{2, 5}, Position{1, 2}},
		"truncates":                  {Position{1, 3}, Position{1, 2}},
		"truncates to the base":      {Position{1, 2}, Position{1, 2}},
		"restarts after a gap":       {Position{2, 9}, Position{2, 9}},
		"restarts before the base":   {Position{1, 1}, Position{1, 1}},
		"restarts for another epoch": {Position{1, 4}, Position{1, 4}},
	} {
		log := sampleLog()
		log.Replace(test.prev, entriesAfter(test.prev.Index, 3))
		if last := (Position{3, test.prev.Index + 1}); log.Base() != test.base || log.Last() != last {
			t.Errorf("%s: the log spans %v to %v, want %v to %v", name, log.Base(), log.Last(), test.base, last)
		}
	}
}

func TestLog_AgreesWithASlice(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var log Log
		var base, epoch uint64
		model := history{{}} // model[i] has index i
		// returned holds results of Entries, and copies holds what they contained at the time.
		var returned, copies []history
		index := func(t *rapid.T, from uint64) uint64 {
			return rapid.Uint64Range(from, uint64(len(model)-1)).Draw(t, "index")
		}
		t.Repeat(map[string]func(*rapid.T){
			"replace": func(t *rapid.T) {
				prev := index(t, base)
				epoch++
				model = model[:prev+1]
				for i, size := range rapid.SliceOfN(rapid.IntRange(0, 100), 0, 5).Draw(t, "sizes") {
					model = append(model, Entry{Position{epoch, prev + 1 + uint64(i)}, make([]byte, size)})
				}
				log.Replace(model[prev].Position, model[prev+1:])
			},
			"trim": func(t *rapid.T) {
				through := index(t, 0)
				base = max(base, through)
				log.Trim(through)
			},
			"change a clone": func(t *rapid.T) {
				clone := log.Clone()
				clone.Replace(clone.At(index(t, base)), nil)
				clone.Replace(clone.Last(), entriesAfter(clone.Last().Index, math.MaxUint64))
			},
			"read": func(t *rapid.T) {
				after := index(t, base)
				through := index(t, after)
				maxBytes := rapid.IntRange(0, 500).Draw(t, "maxBytes")
				var want history
				size := 0
				for _, entry := range model[after+1 : through+1] {
					size += len(entry.Data) + EntryOverhead
					if size <= maxBytes || want == nil {
						want = append(want, entry)
					}
				}
				got := history(log.Entries(after, through, maxBytes))
				if len(got) != len(want) || !got.startsWith(want) || log.Bytes(after, through) != size {
					t.Fatalf("got %v and %d bytes, want %v and %d", got, log.Bytes(after, through), want, size)
				}
				returned = append(returned, got)
				copies = append(copies, slices.Clone(got))
			},
			"": func(t *rapid.T) {
				if log.Base() != model[base].Position || log.Last() != model[len(model)-1].Position {
					t.Fatalf("the log spans %v to %v, want %v", log.Base(), log.Last(), model[base:])
				}
				for _, entry := range model {
					if log.Has(entry.Position) != (entry.Index >= base) {
						t.Fatalf("Has(%v) is wrong with base %d", entry.Position, base)
					}
				}
				if !slices.EqualFunc(returned, copies, history.startsWith) {
					t.Fatal("the log has modified a slice that it returned")
				}
			},
		})
	})
}
