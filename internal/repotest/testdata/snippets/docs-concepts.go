// This file declares the names that the snippets of docs/concepts.md use without introducing them.
package snippets

import (
	"log"

	"github.com/skshohagmiah/clusterkit"
)

var ck *clusterkit.ClusterKit
