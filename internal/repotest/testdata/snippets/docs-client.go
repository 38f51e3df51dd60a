// This file declares the names that the snippets of docs/client.md use without introducing them.
package snippets

import (
	"context"

	"github.com/skshohagmiah/clusterkit/client"
)

var post func(ctx context.Context, url string) error
