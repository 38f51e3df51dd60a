package machine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

func TestJudgeChecksums(t *testing.T) {
	t.Parallel()
	unsupported, failed := Answer{IsUnsupported: true}, Answer{Problem: "it has no replica"}
	for _, test := range []struct {
		name    string
		a, b, c Answer // b is the primary
		want    string
	}{
		{"equal", Answer{Sum: 7}, Answer{Sum: 7}, Answer{Sum: 7}, ""},
		{"a follower is outvoted", Answer{Sum: 7}, Answer{Sum: 7}, Answer{Sum: 9}, "c diverged"},
		{"the primary is outvoted", Answer{Sum: 7}, Answer{Sum: 9}, Answer{Sum: 7}, "b diverged"},
		{"no majority", Answer{Sum: 7}, Answer{Sum: 8}, Answer{Sum: 9}, "a diverged, c diverged"},
		{"no majority and no primary", Answer{Sum: 7}, failed, Answer{Sum: 9}, "b unchecked, c diverged"},
		{"a missing sum is not 0", failed, Answer{Sum: 7}, failed, "a unchecked, c unchecked"},
		{"a rollout adds the method", unsupported, Answer{Sum: 7}, Answer{Sum: 7}, "a unchecked"},
		{"a recorded difference", Answer{Sum: 7, Differs: true}, Answer{Sum: 7}, Answer{Sum: 7}, "a diverged"},
		{"no method", unsupported, unsupported, unsupported, "unsupported"},
	} {
		checksums := map[string]Answer{"a": test.a, "b": test.b, "c": test.c}
		findings, isSupported := judgeChecksums(checksums, &topology.Partition{Primary: "b"}, "ledger")
		var got []string
		for _, finding := range findings {
			got = append(got, finding.Node+" "+string(finding.Kind))
		}
		if !isSupported {
			got = append(got, "unsupported")
		}
		if strings.Join(got, ", ") != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestDecideVerdicts(t *testing.T) {
	t.Parallel()
	seven, busy, corrupt := Answer{Sum: 7}, Answer{Problem: "busy"}, Answer{Problem: "bad", IsUnreadable: true}
	for _, test := range []struct {
		name    string
		a, b, c Answer // b is the primary
		want    string
	}{
		{"equal", seven, seven, seven, "map[a:ok b:ok c:ok]"},
		{"one is missing", seven, seven, busy, "map[a:ok b:ok]"},
		{"nothing to compare with", seven, busy, busy, "map[]"},
		{"outvoted", seven, Answer{Sum: 9}, seven, "map[a:ok b:differs c:ok]"},
		{"unreadable", corrupt, corrupt, seven, "map[a:copy c b:copy c]"},
		{"unreadable everywhere", corrupt, corrupt, corrupt, "map[]"},
		{"the only source differs", corrupt, busy, Answer{Sum: 7, Differs: true}, "map[a:differs]"},
	} {
		got := make(map[string]string)
		checksums := map[string]Answer{"a": test.a, "b": test.b, "c": test.c}
		for node, verdict := range decideVerdicts(checksums, "b") {
			switch {
			case verdict.Source != "":
				got[node] = "copy " + verdict.Source
			case verdict.Difference != "":
				got[node] = "differs"
			default:
				got[node] = "ok"
			}
		}
		if fmt.Sprint(got) != test.want {
			t.Errorf("%s: got %v, want %s", test.name, got, test.want)
		}
	}
}

func TestResultHashes_Settle(t *testing.T) {
	t.Parallel()
	logged := resultHashes{{10, 1}, {20, 2}, {1 << 62, 3}}.appendTo(nil)
	for _, test := range []struct {
		name        string
		own         resultHashes
		after, want uint64
		left        int
	}{
		{"equal", resultHashes{{5, 9}, {10, 1}, {20, 2}, {1 << 62, 3}, {1<<62 + 1, 4}}, 0, 0, 1},
		{"opened in the middle", resultHashes{{20, 7}, {1 << 62, 7}}, 0, 20, 0},
		{"repaired in the middle", resultHashes{{20, 7}, {1 << 62, 7}}, 20, 1 << 62, 0},
		{"opened later", nil, 0, 0, 0},
	} {
		if got := test.own.settle(logged, test.after); got != test.want || len(test.own) != test.left {
			t.Errorf("%s: got %d, and %v is left", test.name, got, test.own)
		}
	}
}
