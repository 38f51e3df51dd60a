package config

import (
	"log/slog"
	"net/http"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	"github.com/skshohagmiah/clusterkit/gossip"
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/lease"
)

// Options is the flat form of clusterkit.Options, which documents the fields. Internal packages cannot import
// the root package, so the root converts between the two types.
type Options struct {
	NodeID          string
	HTTPAddr        string
	NodeName        string
	Build           string
	RaftAddr        string
	GossipAddr      string
	HTTPBindAddr    string
	RaftBindAddr    string
	GossipBindAddr  string
	JoinAddr        string
	Bootstrap       bool
	InitialMembers  []string
	BootstrapExpect int
	DataDir         string
	Services        map[string]string
	ForwardServices []string
	Zone            string
	Weight          int
	ForwardOnly     bool
	NonVoter        bool
	Hash            string
	Config          *topology.Config
	Storage         topology.Storage
	StoreUsesWrite  bool
	HealAfter       time.Duration
	MaxVoters       int
	BalanceBy       topology.BalanceBy
	Withdraw        time.Duration
	ShutdownTimeout time.Duration
	MinLease        time.Duration
	RideThrough     time.Duration
	Profile         Profile
	CrashLinksOff   bool
	Secret          string
	TLS             *TLS
	GossipKeys      [][]byte
	AllowedCIDRs    []string
	Insecure        bool
	AuthToken       string
	Authorize       func(*http.Request) error
	HTTPNames       []string
	TrustedOrigins  []string
	AuthReads       bool
	Logger          *slog.Logger
	Registerer      prometheus.Registerer
	TracerProvider  trace.TracerProvider
	Network         Network
	Clock           Clock

	Roles             []access.Role
	ClientLimits      access.Limits
	TotalClientLimits access.Limits

	SlowStoreThreshold time.Duration
	MinCopyTime        time.Duration
	RoleChangeTimeout  time.Duration
	EncryptedNetwork   bool
}

// Profile selects gossip timeouts for a type of network. See clusterkit.Profile.
type Profile string

// The values of Profile.
const (
	ProfileLocal Profile = "local"
	ProfileLAN   Profile = "lan"
	ProfileWAN   Profile = "wan"
)

// Clock is a monotonic clock that measures leases.
type Clock = lease.Clock

// Network opens the sockets of a node.
type Network = gossip.Network

// TLS mirrors clusterkit.TLS, which documents the fields in detail.
type TLS struct {
	// CA, Cert and Key are the paths of PEM files. They are required unless there is a secret.
	CA, Cert, Key string
	// Domain is the suffix of the names in certificates. Default: "clusterkit".
	Domain string
	// HTTP is what the program's handlers require of a connection; see also Config.APISecurity. Default: HTTPPlain.
	HTTP HTTPSecurity
}

// HTTPSecurity selects the transport security of the HTTP API.
type HTTPSecurity string

const (
	// HTTPPlain serves HTTP without TLS.
	HTTPPlain HTTPSecurity = ""
	// HTTPS serves TLS with the node's certificate. Clients need no certificate.
	HTTPS HTTPSecurity = "https"
	// HTTPSMutual also requires a client or node certificate from a trusted CA.
	HTTPSMutual HTTPSecurity = "mutual"
)
