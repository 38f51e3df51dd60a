// This file declares the names that the snippets of docs/guarantees.md use without introducing them.
package snippets

import (
	"context"

	"github.com/skshohagmiah/clusterkit"
)

var (
	ck            *clusterkit.ClusterKit
	key, value    string
	store         func(key, value string, stamp clusterkit.Stamp)
	sendToReplica func(ctx context.Context, replica clusterkit.Node) error
)
