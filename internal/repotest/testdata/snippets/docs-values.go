// This file declares the names that the snippets of docs/values.md use without introducing them.
package snippets

import (
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

var ck *clusterkit.ClusterKit
