// This file declares the names that the snippets of docs/objects.md use without introducing them.
package snippets

import (
	"log"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

var (
	ck    *clusterkit.ClusterKit
	games *replica.Table[struct{ Points int }]
)
