package store

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	// minPageBytes is the least that a format with fixed pages writes, such as tar. A row may not make that longer.
	minPageBytes = 512
	// lengthNoise is how much the length of a binary header may vary, for example by compression. A row needs more.
	lengthNoise = 2
	// maxPageNoise is how many bytes of an empty page may vary. If more do, as under encryption, they could hide a row.
	maxPageNoise = 16
)

// number matches a number in text, together with its fraction and any padding.
var number = regexp.MustCompile(`[0-9.\x00]+`)

// headerSamples are the outputs of Save for two partitions without keys, from before and after those to be judged.
type headerSamples [2][]byte

// match reports whether an output differs from the samples only as they differ from each other. next is that of the
// next partition, whose number is about as long.
//
// Suppose that the samples are {"partition":16,"total":0} and {"partition":17,"total":0}. Then any partition matches,
// but no other total. If more than numbers varies, a short output must be no longer, and a page almost the same.
func (s headerSamples) match(output, next []byte) bool {
	first, last := parseText(s[0]), parseText(s[1])
	if got := parseText(output); got.hasShapeOf(first) && got.hasShapeOf(last) {
		for i, n := range got.numbers {
			if n != first.numbers[i] && first.numbers[i] == last.numbers[i] {
				return false
			}
		}
		return true
	}
	longest := max(len(s[0]), len(s[1]))
	switch {
	case longest >= minPageBytes:
		noise := countDifferences(s[0], s[1])
		return noise > 0 && noise <= maxPageNoise && countDifferences(s[0], output) <= noise+1
	case first.hasShapeOf(last):
		return len(output) <= longest
	}
	return len(output) <= min(longest, len(next)+1)+lengthNoise
}

// differsOnlyInIndex reports whether the output for a partition is that for partition 0, except for the index.
func differsOnlyInIndex(ofZero, output []byte, index int) bool {
	zero, got := parseText(ofZero), parseText(output)
	is := func(n string, want int) bool {
		value, err := strconv.Atoi(strings.Trim(n, ".\x00"))
		return err == nil && value == want
	}
	return got.hasShapeOf(zero) && slices.EqualFunc(zero.numbers, got.numbers, func(a, b string) bool {
		return a == b || (is(a, 0) && is(b, index))
	})
}

// text is an output, split into its numbers and the words around them.
type text struct{ words, numbers []string }

func parseText(output []byte) text {
	return text{words: number.Split(string(output), -1), numbers: number.FindAllString(string(output), -1)}
}

func (t text) hasShapeOf(other text) bool { return slices.Equal(t.words, other.words) }

// countDifferences returns the number of offsets at which a and b differ, or only one of them has a byte.
func countDifferences(a, b []byte) int {
	count := max(len(a), len(b))
	for i := range min(len(a), len(b)) {
		if a[i] == b[i] {
			count--
		}
	}
	return count
}
