// This file declares the names that the snippets of docs/security.md use without introducing them.
package snippets

import (
	"encoding/base64"
	"os"

	"github.com/skshohagmiah/clusterkit"
)

var (
	options   clusterkit.Options
	shopToken string
)
