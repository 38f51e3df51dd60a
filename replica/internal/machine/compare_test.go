package machine

import (
	"strings"
	"testing"
)

func TestJudgeChecksums(t *testing.T) {
	t.Parallel()
	unsupported, failed := Checksum{IsUnsupported: true}, Checksum{Problem: "it has no replica"}
	for _, test := range []struct {
		name    string
		a, b, c Checksum // b is the primary
		want    string
	}{
		{"equal", Checksum{Sum: 7}, Checksum{Sum: 7}, Checksum{Sum: 7}, ""},
		{"a follower is outvoted", Checksum{Sum: 7}, Checksum{Sum: 7}, Checksum{Sum: 9}, "c diverged"},
		{"the primary is outvoted", Checksum{Sum: 7}, Checksum{Sum: 9}, Checksum{Sum: 7}, "b diverged"},
		{"no majority", Checksum{Sum: 7}, Checksum{Sum: 8}, Checksum{Sum: 9}, "a diverged, c diverged"},
		{"no majority and no primary", Checksum{Sum: 7}, failed, Checksum{Sum: 9}, "b unchecked, c diverged"},
		{"a missing sum is not 0", failed, Checksum{Sum: 7}, failed, "a unchecked, c unchecked"},
		{"a rollout adds the method", unsupported, Checksum{Sum: 7}, Checksum{Sum: 7}, "a unchecked"},
		{"no method", unsupported, unsupported, unsupported, "unsupported"},
	} {
		findings, isSupported := judgeChecksums(map[string]Checksum{"a": test.a, "b": test.b, "c": test.c}, "b", "dir")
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
