package fsm

import (
	"maps"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/ring"
)

// Singletons
//
// A singleton runs on the primary of its home partition. Two singletons with the same home could never run on different
// nodes, so each gets a partition of its own while there are enough. Suppose that "billing" and "mailer" both hash to
// partition-3. The entry that first declares them gives partition-3 to "billing", and partition-4 to "mailer".
//
// The singleton then moves only with the primary role of its home. The release of that role, or the wait for a
// straggler, keeps it from running twice, and the epoch of the home is its rising token. A home changes in two cases:
//
//   - A split gives every second singleton of a shared home to the new half. That half has the same primary, epoch and
//     stragglers as the old one.
//   - The cluster forgets a singleton that no process can be running. If a node declares it again, its new home starts
//     above Topology.ForgottenSingletonEpoch.

// declaredSingletons returns the names of the singletons in the records of all nodes, including those that are down.
func declaredSingletons(t *topology.Topology) map[string]bool {
	declared := make(map[string]bool, len(t.Singletons))
	for _, n := range t.Nodes {
		for _, w := range n.Workloads {
			if w.Kind == topology.WorkloadSingleton {
				declared[w.Name] = true
			}
		}
	}
	return declared
}

// forgetUndeclaredSingletons frees the homes of the singletons that no process can be running.
func (d *draft) forgetUndeclaredSingletons() {
	// A straggler may run a singleton that its node's record no longer lists.
	if len(d.next.Stragglers) > 0 || (!d.nodesCloned && len(d.base.Stragglers) == 0) {
		return
	}
	declared := declaredSingletons(&d.next)
	var kept []topology.Singleton
	for _, s := range d.next.Singletons {
		if declared[s.Name] {
			kept = append(kept, s)
		} else if home := d.base.SingletonHome(s.Name); home != nil { // It has not run in an epoch of this entry.
			d.next.ForgottenSingletonEpoch = max(d.next.ForgottenSingletonEpoch, home.Epoch)
		}
	}
	d.next.Singletons = kept
}

// addSingletons gives a home to each singleton among the workloads that has none.
func (d *draft) addSingletons(workloads []topology.Workload) {
	var names []string
	for _, w := range workloads {
		if w.Kind == topology.WorkloadSingleton && d.next.SingletonHome(w.Name) == nil {
			names = append(names, w.Name)
		}
	}
	if len(names) == 0 {
		return
	}
	slices.Sort(names)
	singletons := slices.Clone(d.next.Singletons)
	residents := make([]int, len(d.next.Partitions))
	for _, s := range singletons {
		residents[s.Home]++
	}
	for _, name := range slices.Compact(names) {
		home := chooseHome(&d.next, name, residents)
		residents[home.Index]++
		singletons = append(singletons, topology.Singleton{Name: name, Home: home.Index})
		if home.Epoch > 0 && home.Epoch <= d.next.ForgottenSingletonEpoch {
			d.abortSplit() // A split needs drained logs, and a new epoch appends to them.
			d.mutablePartition(home.Index).Epoch = d.next.ForgottenSingletonEpoch + 1
		}
	}
	slices.SortFunc(singletons, func(a, b topology.Singleton) int { return strings.Compare(a.Name, b.Name) })
	d.next.Singletons = singletons
}

// chooseHome returns the first of the partitions with the fewest singletons, counting from the one to which the name
// hashes. residents has the number of singletons in each partition.
func chooseHome(t *topology.Topology, name string, residents []int) *topology.Partition {
	first := 0 // It remains for a hash that this release does not know, with which no node would start.
	if hash, err := ring.ParseHash(t.Hash); err == nil {
		if locator, err := ring.NewLocator(hash, len(t.Partitions)); err == nil {
			first = locator.Locate(name)
		}
	}
	var home *topology.Partition
	for step := range t.Partitions {
		p := t.Partitions[(first+step)%len(t.Partitions)]
		if p.Epoch == 0 && t.ForgottenSingletonEpoch > 0 {
			continue // An unplaced partition has no epoch to raise. The forgotten singleton had a placed one.
		}
		if home == nil || residents[p.Index] < residents[home.Index] {
			home = p
		}
	}
	return home
}

// splitSingletons divides the singletons of each partition between its halves. count is the partition count before
// the split.
func (d *draft) splitSingletons(count int) {
	d.next.Singletons = slices.Clone(d.next.Singletons)
	seen := make(map[int]int)
	for i, s := range d.next.Singletons {
		if seen[s.Home]++; seen[s.Home]%2 == 0 {
			d.next.Singletons[i].Home += count
		}
	}
}

// checkSingletons verifies the form of Topology.Singletons, and that each declared singleton has a home.
func checkSingletons(t *topology.Topology, report reportFunc) {
	homeless := declaredSingletons(t)
	for i, s := range t.Singletons {
		delete(homeless, s.Name)
		if i > 0 && t.Singletons[i-1].Name >= s.Name {
			report("singletons are not sorted at %.80q", s.Name)
		}
		if s.Home < 0 || s.Home >= len(t.Partitions) {
			report("singleton %.80q has the missing partition %d as its home", s.Name, s.Home)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(homeless)) {
		report("singleton %.80q is declared, but has no home", name)
	}
	isPlaced := func(p *topology.Partition) bool { return p != nil && p.Epoch > 0 }
	if t.ForgottenSingletonEpoch > 0 && !slices.ContainsFunc(t.Partitions, isPlaced) {
		report("a singleton has had the epoch %d, but no partition is placed", t.ForgottenSingletonEpoch)
	}
}
