package tablehttp

import (
	"context"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/replica/internal/tableerr"
)

func TestWriteMany_ReportsAnUnknownOutcomeBeforeARefusal(t *testing.T) {
	keys := []string{"a", "b", "c"}
	failures := tableerr.KeyErrors{
		"b": tableerr.Outcome(false, context.DeadlineExceeded), "c": tableerr.Outcome(true, context.DeadlineExceeded),
	}
	if status, described := describeError(summarize(keys, failures)); status != 504 {
		t.Errorf("got %d %v, want 504", status, described)
	}
	results := string(appendOutcomes(nil, keys, failures))
	for _, want := range []string{`"a","outcome":"written"}`, `"b","outcome":"refused"`, `"c","outcome":"unknown"`} {
		if !strings.Contains(results, want) {
			t.Errorf("got %s, want %s", results, want)
		}
	}
}
