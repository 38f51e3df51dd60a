package hashring

import "github.com/cespare/xxhash/v2"

// Scorer computes the rendezvous hashing scores of one node. Each partition prefers the node with
// the highest score. A Scorer stores the hash of the node's name, so the name is hashed only once.
type Scorer uint64

// NewScorer returns the Scorer of the named node.
func NewScorer(node string) Scorer { return Scorer(xxhash.Sum64String(node)) }

// Score returns the node's score for a partition, or for any other number that needs a tie-break.
// Scores are the same on every machine and uncorrelated between nodes. A call takes about a nanosecond.
func (s Scorer) Score(partition int) uint64 {
	// Multiplying by the golden ratio spreads small numbers over all bits. The SplitMix64 finalizer
	// then gives similar inputs uncorrelated scores.
	x := uint64(s) ^ uint64(partition)*0x9e3779b97f4a7c15 //#nosec G115 -- any bit pattern is a valid hash input
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
