package node

import (
	"fmt"
	"log/slog"
	"sync/atomic"

	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/internal/dial"
	"github.com/skshohagmiah/clusterkit/internal/local"
	"github.com/skshohagmiah/clusterkit/topology"
)

// settings are the configuration, and what a node finds out of itself.
type settings struct {
	*config.Config
	HTTPAddr string // where others reach the HTTP API, once it is open
	Logger   *slog.Logger
	Network  config.Network
	names    *dial.Names
	door     *atomic.Pointer[local.Door] // of DataDir; nil in it before Start
	logGate  *gate                       // of Logger
}

func newSettings(c *config.Config) settings {
	s := settings{Config: c, HTTPAddr: c.HTTPAddr, Network: c.Network, names: dial.New(dial.Machine),
		door: new(atomic.Pointer[local.Door])}
	s.Logger, s.logGate = newClosable(c.Logger)
	if s.Network == nil {
		s.Network = machine{names: s.names}
	}
	return s
}

// compare logs, once a start, which options have no effect, since the cluster's
// own record has something else.
func (s *settings) compare(t *topology.Topology) {
	for _, err := range s.Differences(t.Config, t.Hash) {
		s.Logger.Warn("an option has no effect", "reason", err)
	}
	if c := s.Config.Config; c != nil && c.PartitionCount != t.Config.PartitionCount &&
		t.Config.SplitFrom(c.PartitionCount) {
		s.Logger.Warn("an option has no effect: the cluster's partitions were split since it was founded",
			"asked_for", c.PartitionCount, "cluster", t.Config.PartitionCount)
	}
	mine, have := s.Settings, t.Settings
	have.ReplicationFactor = t.Config.ReplicationFactor
	if c := s.Config.Config; c != nil {
		mine.ReplicationFactor = c.ReplicationFactor
	}
	if mine.Or(have) != have.Or(mine) {
		s.Logger.Warn("an option has no effect: the cluster's own settings count, which clusterkit settings and "+
			"Configure change",
			"asked_for", fmt.Sprintf("%+v", mine), "cluster", fmt.Sprintf("%+v", t.InForce()))
	}
}
