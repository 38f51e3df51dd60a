// This file declares the names that the snippets of docs/security.md use without introducing them.
package snippets

import (
	"net/http"

	"github.com/skshohagmiah/clusterkit"
)

var (
	ck        *clusterkit.ClusterKit
	options   clusterkit.Options
	shopToken string
	mux       *http.ServeMux
	carts     http.Handler
)
