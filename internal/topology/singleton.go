package topology

import (
	"slices"
	"strings"
)

// Singleton records the home of a singleton: the partition whose primary runs it, and whose epoch is its token.
type Singleton struct {
	// Name is the Workload.Name of the singleton.
	Name string
	// Home is the index of the partition.
	Home int
}

// Workload returns the value that nodes list in Node.Workloads if they declare the singleton.
func (s Singleton) Workload() Workload { return Workload{Kind: WorkloadSingleton, Name: s.Name} }

// SingletonHome returns the partition whose primary runs the singleton with the given name. Every singleton that a node
// declares has a home. For another name the result may be nil. SingletonHome takes O(log n) time.
func (t *Topology) SingletonHome(name string) *Partition {
	i, found := slices.BinarySearchFunc(t.Singletons, name, func(s Singleton, name string) int {
		return strings.Compare(s.Name, name)
	})
	if !found {
		return nil
	}
	return t.Partitions[t.Singletons[i].Home]
}
