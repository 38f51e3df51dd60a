package http

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// exportingNode exports one fixed chunk.
type exportingNode struct {
	Node
	chunk BackupChunk
}

func (n exportingNode) Export(context.Context, string) (BackupChunk, error) { return n.chunk, nil }

func (exportingNode) Topology() *topology.Topology { return &topology.Topology{ClusterID: "c"} }

func TestExport_RefusesAChunkThatIsTooLargeToRestore(t *testing.T) {
	t.Parallel()
	const largest = maxBackupChunkBytes - len(`{"store":"s","revision":1099511627776,"data":""}`+"\n")
	for _, size := range []int{largest, largest + 1} {
		chunk := BackupChunk{Store: "s", Data: []byte(`"` + strings.Repeat("x", size) + `"`)}
		h := &Handler{node: exportingNode{chunk: chunk}}
		err := h.exportBackup(httptest.NewRecorder(), httptest.NewRequest("POST", "/backup/export", nil))
		if (err == nil) != (size == largest) {
			t.Errorf("%d bytes: got the error %v", size, err)
		}
	}
}
