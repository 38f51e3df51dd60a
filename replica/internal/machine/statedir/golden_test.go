package statedir

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

func TestManifestAndArchive_MatchTheGoldenFiles(t *testing.T) {
	t.Parallel()
	header := Header{
		Format: Version, State: State{Index: 1<<62 + 1, Origin: 700, Partitions: 4, NeedsPrune: true},
		Files: []File{{Path: "index", IsDir: true}, {Path: "index/rows", Bytes: 5, Sum: 9}},
	}
	golden.JSON(t, "testdata/v1-manifest.json", Manifest{Header: header, Created: 7, Dir: "state-81"})
	golden.Binary(t, "testdata/v1-archive-header.golden", EncodeHeader(header))
}
