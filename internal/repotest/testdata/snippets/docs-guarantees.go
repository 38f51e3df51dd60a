// This file declares the names that the snippets of docs/guarantees.md use without introducing them.
package snippets

import "github.com/skshohagmiah/clusterkit/replica"

var stock *replica.Table[int]
