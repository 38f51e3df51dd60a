package lifecycle

import (
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

func TestLifecycleLog_FollowsARestore(t *testing.T) {
	first, second := &topology.Restore{ID: "first"}, &topology.Restore{ID: "second"}
	history := []*topology.Topology{
		{}, {Restore: first}, {Restore: first}, {Restore: second}, {PublishedRestore: "second"},
	}
	var out strings.Builder
	l := &Log{Logger: slog.New(slog.NewTextHandler(&out, nil))}

	for i := range history[1:] {
		history[i].ClusterID, history[i+1].ClusterID = "c", "c"
		l.logEvents(t.Context(), history[i], history[i+1], true)
	}

	got := regexp.MustCompile(`restore \w+ [\w ]+`).FindAllString(out.String(), -1)
	want := []string{
		"restore first started", "restore first was discarded",
		"restore second started", "restore second was published",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
