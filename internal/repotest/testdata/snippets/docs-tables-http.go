// This file declares the names that the snippets of docs/tables-http.md use without introducing them.
package snippets

import (
	"log"
	"net/http"

	"github.com/skshohagmiah/clusterkit/replica"
)

var (
	mux           *http.ServeMux
	carts, orders *replica.Table[string]
)
