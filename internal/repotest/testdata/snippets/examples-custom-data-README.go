// This file declares the names that the snippets of examples/custom-data/README.md use without introducing them.
package snippets

import (
	"github.com/skshohagmiah/clusterkit"
)

var (
	ck              *clusterkit.ClusterKit
	user            string
	showNewCheckout func()
)
