// This file declares the names that the snippets of docs/locks.md use without introducing them.
package snippets

import (
	"context"
	"errors"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
	"github.com/skshohagmiah/clusterkit/replica/lock"
)

var (
	ck          *clusterkit.ClusterKit
	c           *client.Client
	locks       *lock.Table
	writeReport func(context.Context, uint64) error
)
