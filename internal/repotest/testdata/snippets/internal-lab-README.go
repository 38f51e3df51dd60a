// This file declares the names that the snippets of internal/lab/README.md use without introducing them.
package snippets

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

var t *testing.T
