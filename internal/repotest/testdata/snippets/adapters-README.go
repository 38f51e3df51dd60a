// This file declares the names that the snippets of adapters/README.md use without introducing them.
package snippets

import (
	"time"

	"github.com/ulule/limiter/v3"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

var node *clusterkit.ClusterKit
