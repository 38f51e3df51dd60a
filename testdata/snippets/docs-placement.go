// This file declares the names that the snippets of docs/placement.md use without introducing them.
package snippets

import (
	"net/http"
	"os"

	"github.com/skshohagmiah/clusterkit"
)

var (
	ck      *clusterkit.ClusterKit
	mux     *http.ServeMux
	options clusterkit.Options
	roomOf  func(*http.Request) string
)
