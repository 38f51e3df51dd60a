// This file declares the names that the snippets of docs/routes-and-jobs.md use without introducing them.
package snippets

import (
	"context"
	"encoding/gob"
	"io"
	"net/http"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/workload"
)

var (
	ck                        *clusterkit.ClusterKit
	samples                   []Sample
	mux                       *http.ServeMux
	handler                   http.Handler
	loadSession               func(http.Handler) http.Handler
	sendInvoicesUntilCanceled func(ctx context.Context, epoch uint64) error
)

type Sums map[string]int64

type Sample struct {
	Series string
	Value  int64
}
