// This file declares the names that the snippets of docs/api.md use without introducing them.
package snippets

import "github.com/skshohagmiah/clusterkit"

var ck *clusterkit.ClusterKit
