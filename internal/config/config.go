package config

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lease"
	"github.com/skshohagmiah/clusterkit/ring"
	"github.com/skshohagmiah/clusterkit/topology"
)

const (
	defaultClusterName       = "clusterkit-cluster"
	defaultPartitionCount    = 16
	defaultReplicationFactor = 3
	defaultDataDir           = "./clusterkit-data"

	// The default cluster port lies this far above the HTTP port (8080 → 9001),
	// and the default gossip port this far above the cluster port.
	raftPortOffset   = 9001 - 8080
	gossipPortOffset = 1000

	// maxWithdraw is what Stop may take for it: see package node.
	maxWithdraw = 4500 * time.Millisecond
)

// Config is what a node is made of: the options with their defaults, and what they say
// in other words. Nobody changes it.
type Config struct {
	Options
	// Wanted is Options.Config as it was given, which a cluster that is joined must agree with.
	// Cluster has the defaults as well, and is what a cluster is founded with.
	Wanted, Cluster topology.Config
	// Settings go into the cluster's record, if that has none yet.
	Settings topology.Settings
	// Founders are the InitialMembers in the order of their IDs; the first founds.
	Founders []Member
	// Joins are the addresses in JoinAddr.
	Joins   []string
	Allowed Allowed
}

// Member is one of InitialMembers.
type Member struct{ ID, Addr string }

// New fills in the defaults and validates. All that is wrong is reported at once, by
// the names of the fields.
func New(o Options) (*Config, error) {
	s := &Config{Options: o}
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("clusterkit: Options."+format, args...))
	}
	if err := validNodeID(o.NodeID); err != nil {
		bad("NodeID: %w", err)
	}
	s.setAddresses(bad)
	s.setIdentity(bad)
	s.setCluster(bad)
	s.setFounding(bad)
	s.setAccess(bad)
	if o.Withdraw < 0 || o.Withdraw > maxWithdraw {
		bad("Withdraw %v: use at most %v", o.Withdraw, maxWithdraw)
	}
	if o.MinLease != 0 && (o.MinLease < lease.Least || o.MinLease > lease.Longest) {
		bad("MinLease %v: use %v to %v", o.MinLease, lease.Least, lease.Longest)
	}
	s.Profile = cmp.Or(o.Profile, ProfileLAN)
	if !slices.Contains([]Profile{ProfileLocal, ProfileLAN, ProfileWAN}, s.Profile) {
		bad("Profile %q: use local, lan or wan", o.Profile)
	}
	s.OnQuorumLoss = cmp.Or(o.OnQuorumLoss, Fence)
	if s.OnQuorumLoss != Fence && s.OnQuorumLoss != Serve {
		bad("OnQuorumLoss %q: use fence or serve", o.OnQuorumLoss)
	}
	if s.Clock == nil {
		s.Clock = lease.BootClock()
	}
	s.Logger = cmp.Or(s.Logger, slog.Default())
	s.Settings = topology.Settings{HealAfter: o.HealAfter, MaxVoters: o.MaxVoters}
	if err := s.Settings.Validate(); err != nil {
		bad("%w", err)
	}
	s.setSecurity(bad)
	s.setAllowed(bad)
	return s, errors.Join(errs...)
}

func (s *Config) setAddresses(bad func(string, ...any)) {
	if s.HTTPAddr == "" {
		bad("HTTPAddr is required: the host:port of the HTTP API, for example \":8080\"")
		return
	}
	httpPort, err := splitPort(s.HTTPAddr)
	if err != nil {
		bad("HTTPAddr %q: %w", s.HTTPAddr, err)
		return
	}
	if s.RaftAddr == "" {
		port := above(httpPort, raftPortOffset)
		if port > 65535 {
			bad("RaftAddr is required with HTTPAddr %q: the default port %d does not exist", s.HTTPAddr, port)
			return
		}
		s.RaftAddr = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	}
	raftPort, err := splitPort(s.RaftAddr)
	host, _, _ := net.SplitHostPort(s.RaftAddr)
	if err != nil {
		bad("RaftAddr %q: %w", s.RaftAddr, err)
		return
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		bad("RaftAddr %q: name the address that other nodes reach this one at, for example 10.0.0.5:%d", s.RaftAddr,
			raftPort)
		return
	}
	if s.GossipAddr == "" {
		port := above(raftPort, gossipPortOffset)
		if port > 65535 {
			bad("GossipAddr is required with RaftAddr %q: the default port %d does not exist", s.RaftAddr, port)
			return
		}
		s.GossipAddr = net.JoinHostPort(host, strconv.Itoa(port))
	}
	if _, err := splitPort(s.GossipAddr); err != nil {
		bad("GossipAddr %q: %w", s.GossipAddr, err)
	}
	if s.JoinAddr != "" {
		s.Joins = strings.Split(s.JoinAddr, ",")
	}
	for _, addr := range s.Joins {
		if _, err := splitPort(addr); err != nil {
			bad("JoinAddr %q: %w", addr, err)
		}
	}
}

// above returns the default port that goes with another; 0 is any, and so is what goes with it.
func above(port, offset int) int {
	if port == 0 {
		return 0
	}
	return port + offset
}

func (s *Config) setIdentity(bad func(string, ...any)) {
	if s.NodeName == "" {
		s.NodeName = s.NodeID
		if digits := s.NodeID[len(strings.TrimRight(s.NodeID, "0123456789")):]; digits != "" {
			s.NodeName = "Server-" + digits
		}
	}
	s.Weight = cmp.Or(s.Weight, 1)
	s.DataDir = cmp.Or(s.DataDir, defaultDataDir)
	s.Services = maps.Clone(s.Services)
	if validNodeID(s.NodeID) != nil {
		return // reported already
	}
	// Everything that goes into the node's record has one set of bounds.
	probe := topology.Node{
		ID: s.NodeID, UUID: "probe", Incarnation: 1, Name: s.NodeName, IP: s.HTTPAddr,
		RaftAddr: s.RaftAddr, GossipAddr: s.GossipAddr, Zone: s.Zone, Weight: s.Weight, Services: s.Services,
	}
	if err := probe.Validate(); err != nil {
		bad("%w", err)
	}
}

// validNodeID checks a NodeID by the rules for node records.
func validNodeID(id string) error {
	return topology.Node{ID: id, UUID: "probe", Incarnation: 1}.Validate()
}

func (s *Config) setCluster(bad func(string, ...any)) {
	if s.Config != nil {
		s.Wanted = *s.Config
		s.Config = new(s.Wanted) // nobody else's
	}
	s.Cluster = s.Wanted
	s.Cluster.ClusterName = cmp.Or(s.Cluster.ClusterName, defaultClusterName)
	s.Cluster.PartitionCount = cmp.Or(s.Cluster.PartitionCount, defaultPartitionCount)
	s.Cluster.ReplicationFactor = cmp.Or(s.Cluster.ReplicationFactor, defaultReplicationFactor)
	if err := s.Cluster.Validate(); err != nil {
		bad("Config.%w", err)
	}
	if _, err := ring.ParseHash(s.Hash); err != nil {
		bad("Hash: %w", err)
	}
}

func (s *Config) setFounding(bad func(string, ...any)) {
	if s.NodeID == "node-1" && s.JoinAddr == "" && len(s.InitialMembers) == 0 {
		s.Bootstrap = true
	}
	if s.Bootstrap && s.JoinAddr != "" {
		bad("Bootstrap and JoinAddr exclude each other: found a cluster, or join one")
	}
	for _, text := range s.InitialMembers {
		id, addr, ok := strings.Cut(text, "=")
		if _, err := splitPort(addr); !ok || err != nil || validNodeID(id) != nil {
			bad("InitialMembers %q: use NodeID=host:port, with the member's HTTP address", text)
			continue
		}
		s.Founders = append(s.Founders, Member{ID: id, Addr: addr})
	}
	slices.SortFunc(s.Founders, func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	if len(s.Founders) == 0 {
		if s.BootstrapExpect != 0 {
			bad("BootstrapExpect needs InitialMembers: list the members that are expected")
		}
		return
	}
	if s.Bootstrap || s.JoinAddr != "" {
		bad("InitialMembers excludes Bootstrap and JoinAddr: the list says who founds the cluster")
	}
	s.BootstrapExpect = cmp.Or(s.BootstrapExpect, len(s.Founders)/2+1)
	if s.BootstrapExpect <= len(s.Founders)/2 || s.BootstrapExpect > len(s.Founders) {
		bad("BootstrapExpect %d: use more than half of the %d InitialMembers, or two clusters could be founded",
			s.BootstrapExpect, len(s.Founders))
	}
}

// splitPort returns the port of host:port.
func splitPort(addr string) (int, error) {
	_, text, err := net.SplitHostPort(addr)
	if err != nil {
		return 0, errors.New("use host:port, for example 127.0.0.1:8080")
	}
	port, err := strconv.Atoi(text)
	if err != nil || port < 0 || port > 65535 {
		return 0, fmt.Errorf("port %q: use a number from 0 to 65535", text)
	}
	return port, nil
}

// Differences lists what the options ask for and a cluster, which fixed it when
// it was founded, has otherwise.
func (s *Config) Differences(have topology.Config, hash string) []error {
	var errs []error
	note := func(field string, want, have any, remedy string) {
		errs = append(errs, fmt.Errorf("%s is %v, the cluster's is %v since it was founded: set that, or nothing%s",
			field, want, have, remedy))
	}
	want := s.Wanted
	if want.ClusterName != "" && want.ClusterName != have.ClusterName {
		note("Config.ClusterName", want.ClusterName, have.ClusterName, "")
	}
	if want.PartitionCount != 0 && !have.SplitFrom(want.PartitionCount) {
		note("Config.PartitionCount", want.PartitionCount, have.PartitionCount, "; clusterkit split doubles it")
	}
	if s.Hash != "" && s.Hash != hash {
		note("Hash", s.Hash, hash, "")
	}
	return errs
}

// Entrances are the HTTP addresses of members that the options name.
func (s *Config) Entrances() []string {
	out := slices.Clone(s.Joins)
	for _, m := range s.Founders {
		if m.ID != s.NodeID {
			out = append(out, m.Addr)
		}
	}
	return out
}

// Names are where this node is asked.
func (s *Config) Names() []string {
	names := append(slices.Collect(maps.Values(s.Services)), s.HTTPNames...)
	names = append(names, s.Joins...)
	return append(names, s.HTTPAddr, s.RaftAddr, s.GossipAddr)
}
