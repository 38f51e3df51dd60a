package protocol

import (
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestPriorityDuration(t *testing.T) {
	for _, tc := range []struct {
		conflicts     int
		elapsed, want time.Duration
	}{
		{1, time.Second, 0},
		{2, 0, 250 * time.Millisecond},
		{9, time.Second, 2250 * time.Millisecond},
		{2, 3 * time.Second, MaxPriorityDuration},
		{2, MaxPriorityDuration, 0},
	} {
		if got := PriorityDuration(tc.conflicts, tc.elapsed); got != tc.want {
			t.Errorf("PriorityDuration(%d, %v) = %v, want %v", tc.conflicts, tc.elapsed, got, tc.want)
		}
	}
}

func TestValidate_RefusesBadPriorities(t *testing.T) {
	for name, priority := range map[string]Priority{
		"too long":        {Duration: MaxPriorityDuration + 1},
		"negative wait":   {MaxWait: -1},
		"another tag":     {Claims: []Read{{Key: Key{Name: "{b}"}}}},
		"untagged prefix": {Claims: []Read{{Key: Key{Name: "a"}, IsRange: true}}},
	} {
		request := Request{Op: OpGetForUpdate, Keys: []Key{{Name: "{a}"}}, LockID: 1, Priority: priority}
		if request.Validate() == nil {
			t.Errorf("%s: the request is valid", name)
		}
	}
}

func TestClaimSet_AgreesWithItsKeys(t *testing.T) {
	names := []string{"", "a", "aa", "ab", "b", "ba", "bb"}
	reads := rapid.Custom(func(t *rapid.T) Read {
		name := rapid.SampledFrom(names)
		return Read{
			Key: Key{Name: name.Draw(t, "name")}, IsRange: rapid.Bool().Draw(t, "range"),
			Start: name.Draw(t, "start"), End: name.Draw(t, "end"),
		}
	})
	has := func(r Read, name string) bool {
		if !r.IsRange {
			return name == r.Key.Name
		}
		return strings.HasPrefix(name, r.Key.Name) && name >= r.Start && (r.End == "" || name < r.End)
	}
	rapid.Check(t, func(t *rapid.T) {
		a, b := reads.Draw(t, "a"), reads.Draw(t, "b")
		var setA, setB ClaimSet
		setA.Add(a, 1)
		setB.Add(b, 1)
		_, covers := setA.Covers(b)
		overlaps := false
		for _, name := range names {
			inA, inB := has(a, name), has(b, name)
			overlaps = overlaps || (inA && inB)
			inOtherTable := setA.Has(Key{Table: "other", Name: name})
			if setA.Has(Key{Name: name}) != inA || inOtherTable || (covers && inB && !inA) {
				t.Fatalf("the set is wrong about %q", name)
			}
		}
		if setA.Overlaps(&setB) != overlaps || setA.Add(a, 2) {
			t.Fatalf("want the overlap %t, and that the set covers its own claim", overlaps)
		}
	})
}
