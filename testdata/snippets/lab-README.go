// This file declares the names that the snippets of lab/README.md use without introducing them.
package snippets

import (
	"testing"

	"github.com/skshohagmiah/clusterkit/lab/cluster"
)

var t *testing.T
