// This file declares the names that the snippets of docs/kubernetes.md use without introducing them.
package snippets

import (
	"net"
	"os"

	"github.com/skshohagmiah/clusterkit"
)
