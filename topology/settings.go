package topology

import (
	"cmp"
	"errors"
	"fmt"
	"time"
)

// Settings steer healing, copying and voting, and how many copies there are. They belong to the cluster's
// record, so that they mean the same whichever node leads. A field that is 0 is
// not set: see [Settings.WithDefaults].
type Settings struct {
	// HealAfter is how long a node may be away before its replicas are given to
	// other nodes. Default 60 s; negative: never.
	HealAfter time.Duration `json:",omitempty"`
	// CopyTimeout is how long the copy of one partition may take before it is
	// given up and goes elsewhere. Default 2 h.
	CopyTimeout time.Duration `json:",omitempty"`
	// NodeCopies is how many copies a node may receive, and how many it may
	// serve, at a time. Default 2, and more as long as each of the node's takes less
	// than a second: partitions that are empty or small cost little.
	NodeCopies int `json:",omitempty"`
	// ClusterCopies is the percentage of all partitions that may be copying at a
	// time; at least one may. Default 10, and more likewise.
	ClusterCopies int `json:",omitempty"`
	// MaxVoters is the largest number of nodes that vote in Raft; odd, at most 9.
	// Default 5.
	MaxVoters int `json:",omitempty"`
	// ReplicationFactor is how many replicas each partition should have. It is
	// another name for Config.ReplicationFactor, by which Configure changes it:
	// copies are made, or let go, by ordinary moves. In Topology.Settings it is 0.
	ReplicationFactor int `json:",omitempty"`
}

// Or returns the settings with those of other where a field is not set.
func (s Settings) Or(other Settings) Settings {
	return Settings{
		HealAfter: cmp.Or(s.HealAfter, other.HealAfter), CopyTimeout: cmp.Or(s.CopyTimeout, other.CopyTimeout),
		NodeCopies:        cmp.Or(s.NodeCopies, other.NodeCopies),
		ClusterCopies:     cmp.Or(s.ClusterCopies, other.ClusterCopies),
		MaxVoters:         cmp.Or(s.MaxVoters, other.MaxVoters),
		ReplicationFactor: cmp.Or(s.ReplicationFactor, other.ReplicationFactor),
	}
}

// WithDefaults returns the settings with every field set.
func (s Settings) WithDefaults() Settings {
	return s.Or(Settings{
		HealAfter: time.Minute, CopyTimeout: 2 * time.Hour, NodeCopies: 2, ClusterCopies: 10, MaxVoters: 5,
	})
}

// Validate checks the fields that are set; the error names each that is wrong,
// and what it may be.
func (s Settings) Validate() error {
	var errs []error
	if s.CopyTimeout < 0 || s.CopyTimeout > 0 && s.CopyTimeout < time.Second {
		errs = append(errs, fmt.Errorf("CopyTimeout %v: use a second or more", s.CopyTimeout))
	}
	if s.NodeCopies < 0 {
		errs = append(errs, fmt.Errorf("NodeCopies %d: use 1 or more", s.NodeCopies))
	}
	if s.ClusterCopies < 0 || s.ClusterCopies > 100 {
		errs = append(errs, fmt.Errorf("ClusterCopies %d: use a percentage from 1 to 100", s.ClusterCopies))
	}
	if s.MaxVoters < 0 || s.MaxVoters > 9 || s.MaxVoters > 0 && s.MaxVoters%2 == 0 {
		errs = append(errs, fmt.Errorf("MaxVoters %d: use an odd number, at most 9", s.MaxVoters))
	}
	if s.ReplicationFactor < 0 || s.ReplicationFactor > MaxReplicationFactor {
		errs = append(errs, fmt.Errorf("ReplicationFactor %d: use 1 to %d", s.ReplicationFactor, MaxReplicationFactor))
	}
	return errors.Join(errs...)
}

// InForce returns the settings that hold, every field set.
func (t *Topology) InForce() Settings {
	s := t.Settings.WithDefaults()
	s.ReplicationFactor = t.Config.ReplicationFactor
	return s
}

// Configure changes the settings that it sets, and leaves the others alone.
type Configure struct{ Settings Settings }

func (c Configure) apply(d *draft) Outcome {
	if !d.next.Founded() {
		return conflict("the cluster is not founded")
	}
	if err := c.Settings.Validate(); err != nil {
		return refuse(err.Error())
	}
	next := c.Settings.Or(d.next.Settings)
	factor := cmp.Or(next.ReplicationFactor, d.next.Config.ReplicationFactor)
	next.ReplicationFactor = 0
	if next == d.next.Settings && factor == d.next.Config.ReplicationFactor {
		return unchanged("set already")
	}
	if d.next.Settings = next; factor != d.next.Config.ReplicationFactor {
		d.next.Config.ReplicationFactor = factor
		for i := range d.next.Partitions {
			d.partition(i) // a new version: its state is another one, and plans for it are over
		}
	}
	return changed()
}

// SettingsDocument is Settings in JSON. An absent field is not set.
type SettingsDocument struct {
	HealAfter     float64 `json:"heal_after_seconds,omitempty"`
	CopyTimeout   float64 `json:"copy_timeout_seconds,omitempty"`
	NodeCopies    int     `json:"node_copies,omitempty"`
	ClusterCopies int     `json:"cluster_copies,omitempty"`
	MaxVoters     int     `json:"max_voters,omitempty"`
	// ReplicationFactor is the wanted number of replicas of each partition.
	ReplicationFactor int `json:"replication_factor,omitempty"`
}

// Document returns the settings as a document.
func (s Settings) Document() SettingsDocument {
	return SettingsDocument{s.HealAfter.Seconds(), s.CopyTimeout.Seconds(), s.NodeCopies, s.ClusterCopies, s.MaxVoters,
		s.ReplicationFactor}
}

// Settings is the inverse of Settings.Document.
func (d SettingsDocument) Settings() Settings {
	seconds := func(n float64) time.Duration { return time.Duration(n * float64(time.Second)) }
	return Settings{seconds(d.HealAfter), seconds(d.CopyTimeout), d.NodeCopies, d.ClusterCopies, d.MaxVoters,
		d.ReplicationFactor}
}
