// This file declares the names that the snippets of docs/networking.md use without introducing them.
package snippets

import (
	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/client"
)

var token string
