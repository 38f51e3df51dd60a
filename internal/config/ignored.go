package config

import (
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// IgnoredOption is an option that is set, and that the cluster overrides.
type IgnoredOption struct {
	// Name is the name of the field in Options.
	Name string
	// Requested is the value of the option, and Effective the value that the cluster uses.
	Requested, Effective string
	// Reason says why the option is ignored, and how to change the effective value if that is possible.
	Reason string
}

// Leader is what a node knows about the options of the Raft leader.
type Leader struct {
	// IsSelf is true if the node is the leader.
	IsSelf bool
	// MinLease is the leader's effective Failover.MinLease, or 0 if it is unknown.
	MinLease time.Duration
}

// IgnoredOptions returns the options that are set and differ from the values in effect. The topology must
// be bootstrapped.
func (c *Config) IgnoredOptions(t *topology.Topology, leader Leader) []IgnoredOption {
	const fixed = "it is fixed when the cluster is bootstrapped"
	var list []IgnoredOption
	want := c.Requested
	addIfIgnored(&list, "Config.PartitionCount", want.PartitionCount, t.Config.PartitionCount,
		"it applies only at bootstrap; clusterkit split doubles the count")
	addIfIgnored(&list, "Config.ReplicationFactor", want.ReplicationFactor, t.Config.ReplicationFactor,
		"it applies only at bootstrap; change it with clusterkit settings or Admin.Configure")
	addIfIgnored(&list, "Config.Buckets", want.Buckets, t.Buckets, fixed)
	addIfIgnored(&list, "Config.Hash", c.Hash, t.Hash, fixed)

	const setting = "it only initializes the cluster's setting; change that with clusterkit settings or Admin.Configure"
	settings := t.Settings
	if leader.IsSelf {
		settings = settings.Or(c.Settings) // The leader is about to commit the settings that are not set yet.
	}
	if c.HealAfter != 0 && settings.HealAfter == 0 { // No value has the effect of the default, not even 60 s.
		list = append(list, IgnoredOption{"Config.HealAfter", c.HealAfter.String(), "default", setting})
	} else {
		addIfIgnored(&list, "Config.HealAfter", c.HealAfter, settings.HealAfter, setting)
	}
	settings = settings.WithDefaults()
	addIfIgnored(&list, "Config.MaxVoters", c.MaxVoters, settings.MaxVoters, setting)
	addIfIgnored(&list, "Config.BalanceBy", c.BalanceBy, settings.BalanceBy, setting)

	if leader.MinLease != 0 {
		addIfIgnored(&list, "Failover.MinLease", c.MinLease, leader.MinLease,
			"the value of the Raft leader applies; use the same value on all nodes")
	}
	if self := t.Node(c.NodeID); self != nil && self.WeightSet && c.Weight != defaultWeight {
		addIfIgnored(&list, "Weight", c.Weight, self.Weight,
			"an operator has set the weight; clusterkit weight "+c.NodeID+" 0 restores the option")
	}
	return list
}

// addIfIgnored appends the option to the list if it is set and differs from the effective value.
func addIfIgnored[T comparable](list *[]IgnoredOption, name string, requested, effective T, reason string) {
	var unset T
	if requested != unset && requested != effective {
		*list = append(*list, IgnoredOption{name, fmt.Sprint(requested), fmt.Sprint(effective), reason})
	}
}
