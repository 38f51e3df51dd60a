package config

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lease"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Options are clusterkit.Options, which says what each field means: the compiler sees to
// it that they are the same.
type Options struct {
	NodeID          string
	HTTPAddr        string
	NodeName        string
	RaftAddr        string
	GossipAddr      string
	JoinAddr        string
	Bootstrap       bool
	InitialMembers  []string
	BootstrapExpect int
	DataDir         string
	Services        map[string]string
	Zone            string
	Weight          int
	Hash            string
	Config          *topology.Config
	Volatile        bool
	HealAfter       time.Duration
	MaxVoters       int
	Withdraw        time.Duration
	MinLease        time.Duration
	Profile         Profile
	CrashLinksOff   bool
	TLS             *TLS
	GossipKeys      [][]byte
	AllowedCIDRs    []string
	Insecure        bool
	OnQuorumLoss    QuorumLoss
	AuthToken       string
	Authorize       func(*http.Request) error
	HTTPNames       []string
	AuthReads       bool
	Profiling       bool
	Logger          *slog.Logger
	Network         Network
	Clock           Clock
}

// QuorumLoss says what becomes of a primary without a lease.
type QuorumLoss string

// The two ways.
const (
	Fence QuorumLoss = "fence"
	Serve QuorumLoss = "serve"
)

// Profile tunes gossip for a kind of network.
type Profile string

// The profiles.
const (
	ProfileLocal Profile = "local"
	ProfileLAN   Profile = "lan"
	ProfileWAN   Profile = "wan"
)

// Clock is a clock that never goes back; only differences count.
type Clock = lease.Clock

// Network is the network as a node uses it: TCP streams and UDP packets
// between host:port addresses. Its methods may be called concurrently.
type Network interface {
	// Listen opens a stream listener.
	Listen(addr string) (net.Listener, error)
	// ListenPacket opens a packet socket.
	ListenPacket(addr string) (net.PacketConn, error)
	// DialContext opens a stream. It honours the context's end.
	DialContext(ctx context.Context, addr string) (net.Conn, error)
}

// TLS secures the cluster port: both ends of every connection show a
// certificate of one authority that says "node" (node.<Domain>), by TLS 1.3. A
// certificate that names NodeIDs (<id>.node.<Domain>) is good for these only.
// `clusterkit cert` makes them. All nodes of a cluster have TLS, or none, but for the
// rolling restarts that switch it on or off: see Options.Insecure.
type TLS struct {
	// CA is a PEM file of the authorities that this node believes. Cert is a PEM
	// file of its certificate, then those that lead to one of them; Key is one of
	// the private key. Required. When the files change, new connections use what
	// is in them; what cannot be used is logged, and leaves what there was.
	CA, Cert, Key string
	// Domain is what the names of roles end in. Clusters that share an authority
	// have one each. Default "clusterkit".
	Domain string
	// HTTP says whether the HTTP API speaks TLS too; the same on all nodes.
	// Default HTTPPlain.
	HTTP HTTPSecurity
}

// HTTPSecurity says how the HTTP API is reached.
type HTTPSecurity string

const (
	// HTTPPlain is HTTP without TLS.
	HTTPPlain HTTPSecurity = ""
	// HTTPS shows the node's certificate, and needs none of clients.
	HTTPS HTTPSecurity = "https"
	// HTTPSMutual also lets in only those who show a certificate of the
	// authority that says "client" (client.<Domain>) or "node".
	HTTPSMutual HTTPSecurity = "mutual"
)
