package node

import (
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/topology"
)

func TestLifecycleLog_FollowsARestore(t *testing.T) {
	first, second := &topology.Restore{ID: "first"}, &topology.Restore{ID: "second"}
	history := []*topology.Topology{
		{}, {Restore: first}, {Restore: first}, {Restore: second}, {PublishedRestore: "second"},
	}
	var out strings.Builder
	l := &lifecycleLog{logger: slog.New(slog.NewTextHandler(&out, nil))}

	for i := range history[1:] {
		l.logRestore(history[i], history[i+1])
	}

	got := regexp.MustCompile(`\w+" restore=\w+`).FindAllString(out.String(), -1)
	want := []string{
		`started" restore=first`, `discarded" restore=first`, `started" restore=second`, `published" restore=second`,
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
