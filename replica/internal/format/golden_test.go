package format

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

func TestKinds_MatchTheGoldenFiles(t *testing.T) {
	golden.Constants(t, "testdata/v1-key-kinds.golden", "layout.go", "Kind")
	golden.Constants(t, "testdata/v1-change-kinds.golden", "entry.go", "Change")
}
