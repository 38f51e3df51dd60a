package main

import (
	"maps"
	"slices"
	"strings"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/custom-data/flags"
	"github.com/skshohagmiah/clusterkit/topology"
)

// instance is one node that offers a service.
type instance struct {
	Node string `json:"node"`
	Addr string `json:"addr"`
	Zone string `json:"zone,omitempty"`
}

// services returns the instances of every service, ordered by node ID. It includes only active
// nodes, so an instance disappears as soon as the cluster commits its node's failure.
func services(t *clusterkit.Topology) map[string][]instance {
	all := map[string][]instance{}
	for _, n := range t.Nodes {
		if n.State != topology.NodeActive {
			continue
		}
		for name, addr := range n.Services {
			all[name] = append(all[name], instance{Node: n.ID, Addr: addr, Zone: n.Zone})
		}
	}
	return all
}

// change describes one flag or service in an event of GET /watch.
type change struct {
	Kind string `json:"kind"` // flag or service
	Name string `json:"name"`
	// Flag is the current flag. It is nil if the flag was deleted.
	Flag *flags.Record `json:"flag,omitempty"`
	// Instances are the current instances of the service.
	Instances []instance `json:"instances,omitempty"`
	Gone      bool       `json:"gone,omitempty"` // the flag was deleted, or the service has no instances
}

// changes returns the differences between two topologies: flags first, then services, each sorted
// by name. A change carries the full current state, so applying it twice is harmless.
func changes(before, after *clusterkit.Topology) []change {
	var all []change
	oldFlags, newFlags := flagsOf(before), flagsOf(after)
	for _, name := range union(oldFlags, newFlags) {
		old, existed := oldFlags[name]
		current, exists := newFlags[name]
		switch {
		case !exists:
			all = append(all, change{Kind: "flag", Name: name, Gone: true})
		case !existed || old.Version != current.Version:
			all = append(all, change{Kind: "flag", Name: name, Flag: &current})
		}
	}
	oldServices, newServices := services(before), services(after)
	for _, name := range union(oldServices, newServices) {
		if !slices.Equal(oldServices[name], newServices[name]) {
			all = append(all, change{
				Kind: "service", Name: name, Instances: newServices[name], Gone: len(newServices[name]) == 0,
			})
		}
	}
	return all
}

// flagsOf returns the flags in t by name. It skips values that it cannot decode.
func flagsOf(t *clusterkit.Topology) map[string]flags.Record {
	all := map[string]flags.Record{}
	for _, d := range t.Data {
		if !strings.HasPrefix(d.Key, flags.Prefix) {
			continue
		}
		if r, err := flags.Decode(d.Key, d.Value, d.Version); err == nil {
			all[r.Name] = r
		}
	}
	return all
}

// union returns the sorted, distinct keys of both maps.
func union[V any](a, b map[string]V) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}
