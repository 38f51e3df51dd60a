package protocol

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestPrefixFilter_MatchesEveryNameWithOneOfItsPrefixes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		prefixes := rapid.SliceOfN(rapid.String(), 1, MaxFilterLengths).Draw(t, "prefixes")
		f := NewPrefixFilter(slices.Values(prefixes), len(prefixes))
		if err := f.validate(); err != nil {
			t.Fatal(err)
		}
		name := rapid.SampledFrom(prefixes).Draw(t, "prefix") + rapid.String().Draw(t, "rest")
		if !f.Matches([]byte(name)) || !new(PrefixFilter).Matches([]byte(name)) {
			t.Fatalf("%q does not match", name)
		}
	})
}

func TestPrefixFilter_MatchesFewOtherNames(t *testing.T) {
	const count, others = 1000, 100_000
	var prefixes []string
	for i := range count {
		prefixes = append(prefixes, fmt.Sprintf("user/%06d/", i))
	}
	f := NewPrefixFilter(slices.Values(prefixes), count)
	matches := 0
	for i := range others {
		if f.Matches(fmt.Appendf(nil, "user/%06d/cart", count+i)) {
			matches++
		}
	}
	if matches > others*6/1000 {
		t.Errorf("%d of %d other names match", matches, others)
	}
}

func TestValidate_RejectsMalformedPrefixFilters(t *testing.T) {
	word := make([]byte, filterWordBytes)
	for name, filter := range map[string]PrefixFilter{
		"no words":         {Lengths: []int{1}},
		"incomplete word":  {Lengths: []int{1}, Words: word[1:]},
		"descending":       {Lengths: []int{2, 1}, Words: word},
		"negative":         {Lengths: []int{-1}, Words: word},
		"too many lengths": {Lengths: make([]int, MaxFilterLengths+1), Words: word},
	} {
		if request := (Request{Op: OpChanges, Filter: filter}); request.Validate() == nil {
			t.Errorf("%s: the request is valid", name)
		}
	}
}
