// This file declares the names that the snippets of docs/operations.md use without introducing them.
package snippets

import (
	"context"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

var ck *clusterkit.ClusterKit
