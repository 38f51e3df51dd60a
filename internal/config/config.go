package config

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/credential"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/internal/transport/keyed"
	"github.com/skshohagmiah/clusterkit/internal/util/setting"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
	"github.com/skshohagmiah/clusterkit/ring"
)

const (
	defaultClusterName       = "clusterkit-cluster"
	defaultPartitionCount    = 16
	defaultReplicationFactor = 3
	defaultWeight            = 1
	defaultDataDir           = "./clusterkit-data"

	// defaultSlowStoreThreshold is five times that of the tables, because an eviction costs a whole copy.
	defaultSlowStoreThreshold = 50 * time.Millisecond
	// defaultMinCopyTime is a compromise: a longer time protects more data, but delays each new replica.
	defaultMinCopyTime = 5 * time.Second
	// defaultShutdownTimeout, and the 5 s that a node may need afterwards, fit into the 30 s of a pod in Kubernetes.
	defaultShutdownTimeout = 25 * time.Second

	// The default cluster port is the HTTP port plus raftPortOffset, so 8080 gives 9001.
	// The default gossip port is the cluster port plus gossipPortOffset.
	raftPortOffset   = 9001 - 8080
	gossipPortOffset = 1000

	// maxPort is the highest TCP or UDP port.
	maxPort = 65535
)

// Config is the validated configuration of a node: its options with the defaults filled in, and
// values parsed from them. It must not be modified after New returns.
type Config struct {
	Options
	// Requested is Options.Config without defaults. An existing cluster must match its nonzero fields.
	Requested topology.Config
	// Cluster is Options.Config with defaults. The bootstrap node creates the cluster from it.
	Cluster topology.Config
	// Settings initialize the cluster-wide settings that are not set yet.
	Settings topology.Settings
	// BootstrapMembers are the parsed InitialMembers, sorted by ID. The first one bootstraps the cluster.
	BootstrapMembers []Member
	// JoinAddrs are the addresses in JoinAddr.
	JoinAddrs []string
	// Allowed are the parsed AllowedCIDRs.
	Allowed Allowed
	// Secrets are the parsed Secret. If there are any, TLS is set and names no files, and GossipKeys come from them.
	Secrets []credential.Secret

	// bootstrapObstacle says why a node that has Bootstrap only through its name must not create a cluster.
	bootstrapObstacle string
}

// Member is one entry of InitialMembers: a node ID and the host:port of its HTTP API.
type Member struct{ ID, Addr string }

// rejectFunc records one validation error. The format starts with the name of the invalid field.
type rejectFunc func(format string, args ...any)

// New fills in the defaults and validates the options. The error lists every invalid field.
// The Config is usable only if the error is nil.
func New(o Options) (*Config, error) {
	c := &Config{Options: o}
	var errs []error
	reject := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("clusterkit: Options."+format, args...))
	}
	if err := validateNodeID(o.NodeID); err != nil {
		reject("NodeID: %w", err)
	}
	c.setAddresses(reject)
	c.setBindAddresses(o.GossipAddr == "", reject)
	c.setIdentity(reject)
	c.setCluster(reject)
	c.setBootstrap(reject)
	c.MinCopyTime = cmp.Or(o.MinCopyTime, defaultMinCopyTime)
	c.SlowStoreThreshold = cmp.Or(o.SlowStoreThreshold, defaultSlowStoreThreshold)
	if o.SlowStoreThreshold < 0 {
		reject("SlowStoreThreshold %v: use a positive time, or 0 for the default", o.SlowStoreThreshold)
	}
	if o.Withdraw < 0 {
		reject("Withdraw %v: use 0 or more", o.Withdraw)
	}
	c.ShutdownTimeout = cmp.Or(o.ShutdownTimeout, defaultShutdownTimeout)
	if o.ShutdownTimeout < 0 {
		reject("ShutdownTimeout %v: use a positive time, or 0 for the default", o.ShutdownTimeout)
	}
	if o.MinLease != 0 && (o.MinLease < lease.MinDuration || o.MinLease > lease.MaxDuration) {
		reject("Failover.MinLease %v: use %v to %v", o.MinLease, lease.MinDuration, lease.MaxDuration)
	}
	c.RideThrough = max(0, cmp.Or(o.RideThrough, lease.DefaultRideThrough))
	if c.RideThrough > topology.MaxRideThrough {
		reject("Failover.RideThrough %v: use at most %v", o.RideThrough, topology.MaxRideThrough)
	}
	c.RoleChangeTimeout = cmp.Or(o.RoleChangeTimeout, topology.DefaultRoleChangeTimeout)
	if c.RoleChangeTimeout < time.Second || c.RoleChangeTimeout > time.Hour {
		reject("Failover.RoleChangeTimeout %v: use 1s to 1h", o.RoleChangeTimeout)
	}
	c.Profile = cmp.Or(o.Profile, ProfileLAN)
	if !slices.Contains([]Profile{ProfileLocal, ProfileLAN, ProfileWAN}, c.Profile) {
		reject("Failover.Profile %q: use local, lan or wan", o.Profile)
	}
	if c.Clock == nil {
		c.Clock = lease.BootClock()
	}
	c.Logger = cmp.Or(c.Logger, slog.Default())
	c.Settings = topology.Settings{HealAfter: o.HealAfter, MaxVoters: o.MaxVoters, BalanceBy: o.BalanceBy}
	if err := c.Settings.Validate(); err != nil {
		reject("Config.%w", err)
	}
	c.setSecurity(reject)
	c.validateAuth(reject)
	c.setAllowed(reject)
	return c, errors.Join(errs...)
}

// setAddresses validates the addresses and derives the default RaftAddr and GossipAddr.
func (c *Config) setAddresses(reject rejectFunc) {
	httpPort, err := parsePort(c.HTTPAddr)
	switch port := derivePort(httpPort, raftPortOffset); {
	case c.HTTPAddr == "":
		reject("HTTPAddr is required: the host:port of the HTTP API, for example \":8080\"")
	case err != nil:
		reject("HTTPAddr %q: %w", c.HTTPAddr, err)
	case c.RaftAddr == "" && port > maxPort:
		reject("RaftAddr is required with HTTPAddr %q: the default port %d does not exist", c.HTTPAddr, port)
	case c.RaftAddr == "" && c.Secret != "" && c.httpHost() != "":
		c.RaftAddr = net.JoinHostPort(c.httpHost(), strconv.Itoa(port))
	case c.RaftAddr == "":
		c.RaftAddr = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	}
	raftPort, err := parsePort(c.RaftAddr)
	host, _, _ := net.SplitHostPort(c.RaftAddr)
	switch port := derivePort(raftPort, gossipPortOffset); {
	case c.RaftAddr == "": // An error above says why it has no default.
	case err != nil:
		reject("RaftAddr %q: %w", c.RaftAddr, err)
	case host == "" || net.ParseIP(host).IsUnspecified():
		reject("RaftAddr %q: no host is specified: use an address that other nodes can dial, such as "+
			"10.0.0.5:%d, and set Bind.RaftAddr to listen on all interfaces", c.RaftAddr, raftPort)
	case c.GossipAddr == "" && port > maxPort:
		reject("GossipAddr is required with RaftAddr %q: the default port %d does not exist", c.RaftAddr, port)
	case c.GossipAddr == "":
		c.GossipAddr = net.JoinHostPort(host, strconv.Itoa(port))
	}
	if _, err := parsePort(c.GossipAddr); c.GossipAddr != "" && err != nil {
		reject("GossipAddr %q: %w", c.GossipAddr, err)
	}
	c.JoinAddrs = setting.List(c.JoinAddr)
	c.JoinAddr = strings.Join(c.JoinAddrs, ",")
	for _, addr := range c.JoinAddrs {
		if _, err := parsePort(addr); err != nil {
			reject("JoinAddr %q: %w", addr, err)
		}
	}
}

// httpHost returns the host of HTTPAddr, or "" if that stands for all interfaces.
func (c *Config) httpHost() string {
	host, _, _ := net.SplitHostPort(c.HTTPAddr)
	if net.ParseIP(host).IsUnspecified() {
		return ""
	}
	return host
}

// derivePort returns the default port at an offset from another port. Port 0 lets the operating
// system choose, so the derived port is then 0 too.
func derivePort(port, offset int) int {
	if port == 0 {
		return 0
	}
	return port + offset
}

// setIdentity fills in and validates the fields that go into the node's record.
func (c *Config) setIdentity(reject rejectFunc) {
	if c.NodeName == "" && validateNodeID(c.NodeID) == nil {
		c.NodeName = c.NodeID
		prefix := strings.TrimRight(c.NodeID, "0123456789")
		if digits := c.NodeID[len(prefix):]; digits != "" {
			c.NodeName = "Server-" + digits
		}
	}
	if !textcheck.IsPrintable(c.Build, maxBuildBytes) {
		reject("Build %.80q: use at most %d printable bytes", c.Build, maxBuildBytes)
	}
	info, _ := debug.ReadBuildInfo()
	c.Build = cmp.Or(c.Build, nameBuild(info, fingerprint()))
	c.Weight = cmp.Or(c.Weight, defaultWeight)
	if c.ForwardOnly && c.Weight != defaultWeight {
		reject("ForwardOnly and Weight exclude each other: a node without partitions has no share, so remove one")
	}
	if c.Storage > topology.StorageNone {
		reject("Storage %d is unknown: use StorageDurable, StorageVolatile or StorageNone", c.Storage)
	}
	c.DataDir = cmp.Or(c.DataDir, defaultDataDir)
	if err := checkDataDir(c.DataDir); err != nil {
		reject("DataDir: %w", err)
	}
	c.Services = maps.Clone(c.Services)
	c.ForwardServices = slices.Clone(c.ForwardServices)
	for _, name := range c.ForwardServices {
		if _, ok := c.Services[name]; !ok && name != keyed.Service {
			reject("Security.ForwardServices has the unknown service %q: use a key of Services", name)
		}
	}
	// Validate sample records, so that the options have the same limits as the topology. Validate stops at the first
	// invalid field, so each option gets its own record.
	records := map[string]topology.Node{
		"NodeName": {Name: c.NodeName}, "Zone": {Zone: c.Zone}, "Weight": {Weight: c.Weight},
		"HTTPAddr": {IP: c.HTTPAddr}, "RaftAddr": {RaftAddr: c.RaftAddr}, "GossipAddr": {GossipAddr: c.GossipAddr},
		"Services": {Services: c.Services},
	}
	for _, option := range slices.Sorted(maps.Keys(records)) {
		record := records[option]
		record.ID, record.UUID, record.Incarnation = "probe", "probe", 1
		if err := record.Validate(); err != nil {
			reject("%s: %w", option, err)
		}
	}
}

// checkDataDir returns an error if dir was written for a shell, such as ~/data, and so lies outside of the intended
// volume. An earlier build may have stored data there. An absolute path is taken literally, unless the program may
// have built it from DATA_DIR.
func checkDataDir(dir string) error {
	if filepath.IsAbs(dir) && os.Getenv("DATA_DIR") == "" {
		return nil
	}
	err := setting.Check(dir)
	if entries, _ := os.ReadDir(dir); err != nil && len(entries) > 0 {
		path, _ := filepath.Abs(dir)
		return fmt.Errorf("%w; but %s already has this node's data, so first move its contents to the intended "+
			"directory, and keep this container until then; if the name is right, use a symbolic link to it", err, path)
	}
	return err
}

// validateNodeID checks a node ID against the rules for node records. Validate checks a whole record,
// so the other required fields get placeholders.
func validateNodeID(id string) error {
	return topology.Node{ID: id, UUID: "probe", Incarnation: 1}.Validate()
}

// setCluster fills in and validates the parameters of a new cluster.
func (c *Config) setCluster(reject rejectFunc) {
	if c.Config != nil {
		c.Requested = *c.Config
		c.Config = new(c.Requested) // Copy it, because the caller may change the original.
	}
	c.Cluster = c.Requested
	c.Cluster.ClusterName = cmp.Or(c.Cluster.ClusterName, defaultClusterName)
	c.Cluster.PartitionCount = cmp.Or(c.Cluster.PartitionCount, defaultPartitionCount)
	c.Cluster.ReplicationFactor = cmp.Or(c.Cluster.ReplicationFactor, defaultReplicationFactor)
	for _, sample := range []topology.Config{ // as in setIdentity
		{ClusterName: c.Cluster.ClusterName, PartitionCount: 1, ReplicationFactor: 1},
		{ClusterName: "a", PartitionCount: c.Cluster.PartitionCount, ReplicationFactor: 1, Buckets: c.Cluster.Buckets},
		{ClusterName: "a", PartitionCount: 1, ReplicationFactor: c.Cluster.ReplicationFactor},
	} {
		if err := sample.Validate(); err != nil {
			reject("Config.%w", err)
		}
	}
	if _, err := ring.ParseHash(c.Hash); err != nil {
		reject("Config.Hash: %w", err)
	}
}

// setBootstrap parses InitialMembers and checks that the options do not mix Bootstrap with it or with JoinAddr.
func (c *Config) setBootstrap(reject rejectFunc) {
	c.InitialMembers = setting.List(strings.Join(c.InitialMembers, ","))
	if !c.Bootstrap && c.NodeID == "node-1" && c.JoinAddr == "" && len(c.InitialMembers) == 0 {
		c.Bootstrap = true // Despite an obstacle, the node completes a bootstrap that DataDir has recorded.
		// A program that reads the variable itself passes false as the zero value, so only the variable can tell.
		c.bootstrapObstacle = c.obstacleToBootstrapByName(setting.Trim(os.Getenv("BOOTSTRAP")))
	}
	if c.Bootstrap && c.JoinAddr != "" {
		reject("Bootstrap and JoinAddr exclude each other: either create a cluster or join one")
	}
	for _, text := range c.InitialMembers {
		id, addr, ok := strings.Cut(text, "=")
		_, err := parsePort(addr)
		if !ok || err != nil || validateNodeID(id) != nil {
			reject("InitialMembers %q: use NodeID=host:port, with the member's HTTP address", text)
			continue
		}
		c.BootstrapMembers = append(c.BootstrapMembers, Member{ID: id, Addr: addr})
	}
	slices.SortFunc(c.BootstrapMembers, func(a, b Member) int { return strings.Compare(a.ID, b.ID) })
	if len(c.BootstrapMembers) == 0 {
		if c.BootstrapExpect < 0 {
			reject("BootstrapExpect %d: use the number of nodes that form the cluster, such as 3", c.BootstrapExpect)
		}
		if c.BootstrapExpect > 0 && c.JoinAddr == "" {
			reject("BootstrapExpect needs JoinAddr or InitialMembers: set JoinAddr to a DNS name for all nodes")
		}
		return
	}
	if c.Bootstrap {
		reject("InitialMembers excludes Bootstrap: the list determines the bootstrap node")
	}
	c.BootstrapExpect = cmp.Or(c.BootstrapExpect, len(c.BootstrapMembers)/2+1)
	if c.BootstrapExpect <= len(c.BootstrapMembers)/2 || c.BootstrapExpect > len(c.BootstrapMembers) {
		reject("BootstrapExpect %d: use more than half of the %d InitialMembers, or two clusters could form",
			c.BootstrapExpect, len(c.BootstrapMembers))
	}
}

// obstacleToBootstrapByName returns why the name node-1 does not suffice to create a cluster, or "" if it does.
// variable is the value of BOOTSTRAP.
func (c *Config) obstacleToBootstrapByName(variable string) string {
	if err := setting.Check(variable); err != nil {
		return fmt.Sprintf("BOOTSTRAP is unclear (%v)", err)
	}
	if isOn, err := strconv.ParseBool(variable); err == nil && !isOn {
		return "BOOTSTRAP is false"
	}
	if exposed := exposedOption("Raft", c.RaftAddr, c.RaftBindAddr); exposed != "" {
		return exposed + " is not a loopback address"
	}
	return ""
}

// CheckFirstStart returns an error if the node must not start with a DataDir that belongs to no cluster. Suppose that
// node-1 loses its volume while the other hosts are down. Its name alone would make it create a second cluster.
func (c *Config) CheckFirstStart() error {
	if c.bootstrapObstacle == "" {
		return nil
	}
	return fmt.Errorf("%w: DataDir %s belongs to no cluster, and node-1 creates none because %s: if the cluster "+
		"exists, mount the node's volume, or set JOIN_ADDR to the HTTP address of a member; for a new cluster, set "+
		"INITIAL_MEMBERS on all nodes, or BOOTSTRAP=true for this one start (in Options: JoinAddr, InitialMembers, "+
		"Bootstrap)", topology.ErrInvalid, c.DataDir, c.bootstrapObstacle)
}

// DiscoversMembers reports whether the nodes behind JoinAddr form a cluster if none of them has one.
func (c *Config) DiscoversMembers() bool { return c.BootstrapExpect > 0 && len(c.InitialMembers) == 0 }

// parsePort returns the port of host:port.
func parsePort(addr string) (int, error) {
	_, text, err := net.SplitHostPort(addr)
	if err != nil {
		return 0, errors.New("use host:port, for example 127.0.0.1:8080")
	}
	port, err := strconv.Atoi(text)
	if err != nil || port < 0 || port > maxPort {
		return 0, fmt.Errorf("port %q: use a number from 0 to 65535", text)
	}
	return port, nil
}

// Mismatches compares the options with the parameters of an existing cluster. It returns one
// error for each option that is set and conflicts with the cluster.
func (c *Config) Mismatches(cluster topology.Config, hash string) []error {
	var errs []error
	addMismatch := func(field string, want, have any, hint string) {
		errs = append(errs, fmt.Errorf("%s is %v, the cluster's is %v: use that value or leave it unset%s",
			field, want, have, hint))
	}
	want := c.Requested
	if want.ClusterName != "" && want.ClusterName != cluster.ClusterName {
		addMismatch("Config.ClusterName", want.ClusterName, cluster.ClusterName, "")
	}
	if want.PartitionCount != 0 && !cluster.IsSplitOf(want.PartitionCount) {
		addMismatch("Config.PartitionCount", want.PartitionCount, cluster.PartitionCount,
			"; clusterkit split doubles it")
	}
	if c.Hash != "" && c.Hash != hash {
		addMismatch("Config.Hash", c.Hash, hash, "")
	}
	return errs
}

// SeedAddrs returns the HTTP addresses of the other nodes in JoinAddr and InitialMembers.
func (c *Config) SeedAddrs() []string {
	addrs := slices.Clone(c.JoinAddrs)
	for _, m := range c.BootstrapMembers {
		if m.ID != c.NodeID {
			addrs = append(addrs, m.Addr)
		}
	}
	return addrs
}

// HostNames returns the host names and host:port addresses under which clients may reach this node.
// The HTTP server allows them in the Host header.
func (c *Config) HostNames() []string {
	names := append(slices.Collect(maps.Values(c.Services)), c.HTTPNames...)
	names = append(names, c.JoinAddrs...)
	return append(names, c.HTTPAddr, c.HTTPBindAddr, c.RaftAddr, c.GossipAddr)
}

// ApplicationOrigins returns the origins whose pages may send any request to the application's handlers. A page under
// one of HTTPNames can do that anyway, by sending the request to its own origin.
func (c *Config) ApplicationOrigins() []string {
	origins := slices.Clone(c.TrustedOrigins)
	for _, name := range c.HTTPNames {
		origins = append(origins, access.HTTPSOrigin(name))
	}
	return origins
}
