// This file declares the names that the snippets of docs/client.md use without introducing them.
package snippets

import (
	"net/http"

	"github.com/skshohagmiah/clusterkit/client"
)
