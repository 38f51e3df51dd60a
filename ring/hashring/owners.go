package hashring

import (
	"fmt"
	"slices"

	"github.com/buraksezer/consistent"
	"github.com/cespare/xxhash/v2"
)

// Input limits that bound the running time of [IdealOwners].
const (
	maxPartitions = 1 << 20
	maxMembers    = 1 << 14
)

// virtualNodes returns how many points each member has on the ring: 20 for up to 100 members, and 2 for 1,000.
// The library sorts all points again for each member, so a fixed number would take quadratic time. The bound on the
// loads keeps the result even with few points.
func virtualNodes(members int) int {
	const perMember, perRing = 20, 2000
	return max(1, min(perMember, perRing/members))
}

// IdealOwners returns the ideal owner of each partition: the first member clockwise
// on the ring that owns fewer than ceil(partitions/members) partitions so far. No
// member owns more than that, and some may own fewer. The result depends only on
// the partition count and the set of members, not on their order.
//
// IdealOwners is too slow for lookups. It takes about 2 ms for 4,096 partitions on
// 20 members, 10 ms on 100 members, and 0.1 s for 65,536 partitions on 1,000 members.
// Cache the result while the members stay the same. The caller owns the result.
//
// It returns an error if a count is out of range, or a name is empty or duplicated.
func IdealOwners(partitions int, members []string) (owners []string, err error) {
	sorted, err := validateAndSort(partitions, members)
	if err != nil {
		return nil, err
	}
	// Convert a panic in the library to an error, so that it cannot crash the node.
	defer func() {
		if r := recover(); r != nil {
			owners, err = nil, fmt.Errorf("hashring: distribute %d partitions over %d members: %v",
				partitions, len(members), r)
		}
	}()
	ringMembers := make([]consistent.Member, len(sorted))
	for i, name := range sorted {
		ringMembers[i] = member(name)
	}
	c := consistent.New(ringMembers, consistent.Config{
		Hasher:            hasher{},
		PartitionCount:    partitions,
		ReplicationFactor: virtualNodes(len(sorted)),
		Load:              1, // the library rounds up: at most ceil(partitions/members) each
	})
	owners = make([]string, partitions)
	for p := range owners {
		owners[p] = c.GetPartitionOwner(p).String()
	}
	return owners, nil
}

// validateAndSort checks the arguments of IdealOwners and returns the members sorted.
func validateAndSort(partitions int, members []string) ([]string, error) {
	if partitions < 1 || partitions > maxPartitions {
		return nil, fmt.Errorf("hashring: PartitionCount %d is out of range: use 1 to %d", partitions, maxPartitions)
	}
	if len(members) < 1 || len(members) > maxMembers {
		return nil, fmt.Errorf("hashring: member count %d is out of range: use 1 to %d", len(members), maxMembers)
	}
	sorted := slices.Sorted(slices.Values(members))
	for i, name := range sorted {
		if name == "" {
			return nil, fmt.Errorf("hashring: a member has an empty name: use its node ID")
		}
		if i > 0 && sorted[i-1] == name {
			return nil, fmt.Errorf("hashring: member %q is duplicated: list each node once", name)
		}
	}
	return sorted, nil
}

type hasher struct{}

var _ consistent.Hasher = hasher{}

// Sum64 implements [consistent.Hasher].
func (hasher) Sum64(b []byte) uint64 { return xxhash.Sum64(b) }

type member string

var _ consistent.Member = member("")

// String implements [consistent.Member].
func (m member) String() string { return string(m) }
