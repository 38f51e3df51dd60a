package primaries_test

import (
	"fmt"

	"github.com/skshohagmiah/clusterkit/rebalance/primaries"
)

// Node 0 serves 150 requests a second, and the others 90 and 60. Node 2 has a replica of the partition with 45.
func ExampleRelieve() {
	problem := primaries.Problem{
		Weights: []int{1, 1, 1},
		Partitions: []primaries.Partition{
			{Primary: 0, Candidates: []int32{1}, Load: 70},
			{Primary: 0, Candidates: []int32{2}, Load: 45},
			{Primary: 0, Candidates: []int32{1}, Load: 35},
			{Primary: 1, Candidates: []int32{0}, Load: 90},
			{Primary: 2, Candidates: []int32{0}, Load: 60},
		},
	}
	fmt.Println(primaries.Loads(problem)[0].Ratio)
	fmt.Printf("%+v\n", primaries.Relieve(problem, func(int32) bool { return true }, 10))
	// Output:
	// 1.5
	// [{Partition:1 To:2}]
}

// Nodes 0 and 1 have three roles each, and node 2 has just finished its first copy, of partition 4.
func ExampleEarly() {
	old, all := []int32{0, 1}, []int32{0, 1, 2}
	problem := primaries.Problem{Weights: []int{1, 1, 1}}
	for _, primary := range []int32{0, 0, 0, 1, 1, 1} {
		problem.Partitions = append(problem.Partitions, primaries.Partition{Primary: primary, Candidates: old, Load: 1})
	}
	problem.Partitions[4].Candidates = all
	now, afterCopy := primaries.Early(primaries.Unfinished{Problem: problem, IsCopying: make([]bool, 6), Takers: all})
	fmt.Printf("%+v\n%+v\n", now, afterCopy)
	// Output:
	// [{Partition:4 To:2}]
	// [{Partition:0 To:2}]
}
