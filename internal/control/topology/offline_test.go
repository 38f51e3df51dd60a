package topology

import (
	"strings"
	"testing"
)

func TestOfflineGroup_StringIncludesDownTime(t *testing.T) {
	t.Parallel()
	group := OfflineGroup{
		AwaitedNodes: []string{"a", "b"}, Since: 1_766_493_005_123,
		Partitions: []string{"partition-0", "partition-3"},
	}
	const want = "2 partitions wait for a or b, down since 12:30:05 UTC: "
	if got := group.String(); !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want prefix %q", got, want)
	}
}
