// This file declares the names that the snippets of examples/tableserver/README.md use without introducing them.
package snippets

import (
	sdk "github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/examples/tableserver/client"
)

var (
	seeds  []string
	secret string
)
