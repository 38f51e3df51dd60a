package mesh

import (
	"strings"
	"testing"
)

func TestQuorumWait_CountsNeededVoters(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		voters      int
		unreachable []string
		want        string // empty if the node does not wait
	}{
		{0, nil, ""},
		{3, []string{"b"}, ""},
		{2, []string{"b"}, "waiting for b:"},
		{3, []string{"c", "b"}, "waiting for 1 of b, c:"},
		{5, []string{"b", "c", "d", "e"}, "waiting for 2 of b, c, d, e:"},
	} {
		wait := newQuorumWait(tc.voters, tc.unreachable)
		if (wait.Needed > 0) != (tc.want != "") || !strings.Contains(wait.String(), tc.want) {
			t.Errorf("%+v: newQuorumWait = %#v", tc, wait)
		}
	}
}
