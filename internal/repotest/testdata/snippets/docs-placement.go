// This file declares the names that the snippets of docs/placement.md use without introducing them.
package snippets

import (
	"context"
	"iter"
	"net/http"
	"os"

	"github.com/skshohagmiah/clusterkit"
)

var (
	ck      *clusterkit.ClusterKit
	mux     *http.ServeMux
	options clusterkit.Options
	tenant  string
	batches func(context.Context, int) iter.Seq[[]string]
	roomOf  func(*http.Request) string
)
