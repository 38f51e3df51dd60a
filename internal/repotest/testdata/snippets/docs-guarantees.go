// This file declares the names that the snippets of docs/guarantees.md use without introducing them.
package snippets

import (
	"context"

	"github.com/skshohagmiah/clusterkit"
)

var (
	ck         *clusterkit.ClusterKit
	key, value string
	store      func(key, value string, epoch uint64)
	replicate  func(ctx context.Context, key, value string, token clusterkit.FencingToken) error
)
