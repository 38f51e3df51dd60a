package scenario

import (
	"strings"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/bench/system"
)

func TestFormatCopies_HasARowForEachPairOfNodes(t *testing.T) {
	t.Parallel()
	lines := formatCopies([]system.HookCall{
		{At: time.UnixMilli(1020), Partition: "partition-7", CopyFrom: "node-3", CopyTo: "node-4"},
		{At: time.UnixMilli(1030), Partition: "partition-2", CopyFrom: "node-1", CopyTo: "node-4"},
		{At: time.UnixMilli(1045), Partition: "partition-11", CopyFrom: "node-3", CopyTo: "node-4"},
		{At: time.UnixMilli(1010), Partition: "partition-0", CopyTo: "node-1"},
	}, "kill", time.UnixMilli(1000))
	const want = `
from     to          after the kill  partitions
(none) → node-1               10 ms  0
node-1 → node-4               30 ms  2
node-3 → node-4         20 to 45 ms  7, 11`
	if got := "\n" + strings.Join(lines, "\n"); got != want {
		t.Errorf("got:%s\nwant:%s", got, want)
	}
}
