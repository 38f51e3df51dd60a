// This file declares the names that the snippets of README.md use without introducing them.
package snippets

import "github.com/skshohagmiah/clusterkit"
