package rebalance

import (
	"fmt"
	"math"
	"math/bits"
	"slices"

	"github.com/skshohagmiah/clusterkit/rebalance/placement"
)

// Input limits of package placement.
const (
	maxNodes      = 1<<16 - 1
	maxPartitions = 1 << 20
	maxWeight     = 1 << 20
)

// validateProblem returns an error if p violates the preconditions of placement.Problem.
func validateProblem(p *placement.Problem) error {
	if p.ReplicationFactor < 1 {
		return fmt.Errorf("placement: ReplicationFactor is %d: use 1 or more", p.ReplicationFactor)
	}
	if len(p.Nodes) > maxNodes {
		return fmt.Errorf("placement: %d Nodes: the planner takes at most %d", len(p.Nodes), maxNodes)
	}
	if len(p.Replicas) > maxPartitions {
		return fmt.Errorf("placement: Replicas lists %d partitions: the planner takes at most %d",
			len(p.Replicas), maxPartitions)
	}
	keys := make(map[string]struct{}, len(p.Nodes))
	var weights uint64
	for i := range p.Nodes {
		n := &p.Nodes[i]
		if n.Key == "" {
			return fmt.Errorf("placement: Nodes[%d] has no Key: give each node a unique one", i)
		}
		if n.Weight < 1 || n.Weight > maxWeight {
			return fmt.Errorf("placement: node %q has Weight %d: use 1 to %d", n.Key, n.Weight, maxWeight)
		}
		keys[n.Key] = struct{}{}
		weights += uint64(n.Weight)
	}
	// Shares are exact fractions: no product of a load and a weight may overflow.
	slots := uint64(len(p.Replicas)) * uint64(min(p.ReplicationFactor, len(p.Nodes)))
	if high, low := bits.Mul64(weights, slots); high != 0 || low > math.MaxInt64/2 {
		return fmt.Errorf("placement: Weights of %d in all are too large for %d replicas: "+
			"divide them by a common factor", weights, slots)
	}
	if len(keys) != len(p.Nodes) {
		return fmt.Errorf("placement: %d Nodes have only %d different Keys: give each node a unique one",
			len(p.Nodes), len(keys))
	}
	if err := validateNodePerPartition(p, "Primary", p.Primary); err != nil {
		return err
	}
	if err := validateNodePerPartition(p, "Ideal", p.Ideal); err != nil {
		return err
	}
	if err := validateReplicas(p); err != nil {
		return err
	}
	if p.Barred != nil && len(p.Barred) != len(p.Replicas) {
		return fmt.Errorf("placement: Barred has %d entries for %d partitions: give one each, or none",
			len(p.Barred), len(p.Replicas))
	}
	for i, barred := range p.Barred {
		for _, n := range barred {
			if n < 0 || int(n) >= len(p.Nodes) || slices.Contains(p.Replicas[i], n) {
				return fmt.Errorf("placement: Barred[%d] names node %d: "+
					"use the index of one of the %d Nodes that does not hold the partition", i, n, len(p.Nodes))
			}
		}
	}
	return validatePins(p)
}

func validatePins(p *placement.Problem) error {
	for i, pinned := range p.Pinned {
		if len(pinned) > p.ReplicationFactor {
			return fmt.Errorf("placement: Pinned[%d] is %v: list at most ReplicationFactor nodes", i, pinned)
		}
		for k, n := range pinned {
			if !slices.Contains(p.Replicas[i], n) || slices.Contains(pinned[:k], n) {
				return fmt.Errorf("placement: Pinned[%d] is %v: list each of the holders %v at most once",
					i, pinned, p.Replicas[i])
			}
		}
	}
	return nil
}

// validateNodePerPartition checks a list that has one node index, or -1, for each partition.
func validateNodePerPartition(p *placement.Problem, field string, owners []int32) error {
	if owners != nil && len(owners) != len(p.Replicas) {
		return fmt.Errorf("placement: %s has %d entries for %d partitions: give one each, or none",
			field, len(owners), len(p.Replicas))
	}
	for i, n := range owners {
		if n < -1 || int(n) >= len(p.Nodes) {
			return fmt.Errorf("placement: %s[%d] is %d: use -1 or the index of one of the %d Nodes",
				field, i, n, len(p.Nodes))
		}
	}
	return nil
}

func validateReplicas(p *placement.Problem) error {
	total := int64(0)
	for _, replicas := range p.Replicas {
		total += int64(len(replicas))
	}
	if total > math.MaxInt32 {
		return fmt.Errorf("placement: Replicas lists %d replicas in all: the planner takes at most %d",
			total, math.MaxInt32)
	}
	// seen[n] is the last partition, counted from 1, that listed node n.
	seen := make([]int32, len(p.Nodes))
	for i, replicas := range p.Replicas {
		for _, n := range replicas {
			if n < 0 || int(n) >= len(p.Nodes) {
				return fmt.Errorf("placement: Replicas[%d] names node %d: use the index of one of the %d Nodes",
					i, n, len(p.Nodes))
			}
			if seen[n] == int32(i)+1 {
				return fmt.Errorf("placement: Replicas[%d] names node %q twice: list each holder once",
					i, p.Nodes[n].Key)
			}
			seen[n] = int32(i) + 1
		}
	}
	return nil
}
