// This file declares the names that the snippets of docs/security.md use without introducing them.
package snippets

import (
	"github.com/skshohagmiah/clusterkit"
)

var (
	options   clusterkit.Options
	key       []byte
	shopToken string
)
