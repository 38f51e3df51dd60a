// This file declares the names that the snippets of examples/server-side/README.md use without introducing them.
package snippets

import (
	sdk "github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/examples/server-side/client"
)

var seeds []string
