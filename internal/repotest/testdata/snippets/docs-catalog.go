// This file declares the names that the snippets of docs/catalog.md use without introducing them.
package snippets

import (
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

var ck *clusterkit.ClusterKit
