package compare

import (
	"strconv"
	"strings"
	"testing"
)

func TestJudge_BlamesOnlyAMinority(t *testing.T) {
	for _, tc := range []struct {
		sums     string
		verdict  Verdict
		outvoted string
	}{
		{"a", VerdictEqual, ""}, {"aaa", VerdictEqual, ""},
		{"baa", VerdictOutvoted, "0"}, {"aab", VerdictOutvoted, "2"}, {"bacaa", VerdictOutvoted, "02"},
		{"ab", VerdictNoMajority, ""}, {"abc", VerdictNoMajority, ""}, {"aabb", VerdictNoMajority, ""},
		{"aabc", VerdictNoMajority, ""},
	} {
		var votes []vote
		for i, sum := range tc.sums {
			votes = append(votes, vote{node: strconv.Itoa(i), digest: digest{sum: uint64(sum)}})
		}
		verdict, accepted, outvoted := judge(votes)
		if verdict != tc.verdict || accepted.sum != 'a' || strings.Join(outvoted, "") != tc.outvoted {
			t.Errorf("%s: got verdict %d for %c against %v", tc.sums, verdict, accepted.sum, outvoted)
		}
	}
}
