package hashring_test

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/ring/hashring"
)

func ExampleIdealOwners() {
	owners, err := hashring.IdealOwners(4, []string{"node-1", "node-2"})
	fmt.Println(owners, err)
	// Output: [node-1 node-2 node-2 node-1] <nil>
}

func ExampleScorer_Score() {
	bestNode, bestScore := "", uint64(0)
	for _, node := range []string{"node-1", "node-2", "node-3"} {
		if score := hashring.NewScorer(node).Score(7); score > bestScore {
			bestNode, bestScore = node, score
		}
	}
	fmt.Println("partition 7 prefers", bestNode)
	// Output: partition 7 prefers node-2
}
