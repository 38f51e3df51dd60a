package clusterkit

import (
	"log/slog"
	"net/http"
	"time"

	ckhttp "github.com/skshohagmiah/clusterkit/http"

	"github.com/skshohagmiah/clusterkit/internal/config"
)

// Options say what a node is and where it listens. Only NodeID and HTTPAddr
// are required; the zero value of every other field means its default.
type Options struct {
	// NodeID names the node: 1 to 64 of A-Z a-z 0-9 . _ - ; unique in the
	// cluster, and for ever the same for one DataDir. Required.
	NodeID string
	// HTTPAddr is the host:port of the HTTP API; ":8080" listens on every
	// interface. Required.
	HTTPAddr string

	// NodeName is for people. Default "Server-1" for a NodeID that ends in 1,
	// and so on; otherwise the NodeID.
	NodeName string
	// RaftAddr is host:port of the cluster port, which other nodes must be
	// able to reach under this very address. Default 127.0.0.1 with port 9001
	// for HTTP port 8080, 9002 for 8081, …
	RaftAddr string
	// GossipAddr is host:port of memberlist (UDP and TCP). Default: the host
	// of RaftAddr, and its port plus 1000.
	GossipAddr string
	// JoinAddr is the HTTP address of any member of the cluster to join, or a name of
	// all of them, this node included, or several of these with commas between them. A
	// node that was a member before finds its way back without it.
	JoinAddr string
	// Bootstrap founds a new cluster, unless DataDir holds the state of one.
	// Exactly one node of a new cluster has it. A node that has lost its DataDir
	// is refused while members of its cluster call it: it needs JoinAddr. Default
	// true for NodeID "node-1" without JoinAddr and InitialMembers.
	Bootstrap bool
	// InitialMembers is for orchestrators that start all nodes with the same
	// configuration: "NodeID=host:port" of the HTTP address of every first
	// node. The one with the lowest NodeID founds the cluster once it has
	// reached BootstrapExpect of them and none belongs to a cluster; the
	// others join it. Give every node the same list.
	InitialMembers []string
	// BootstrapExpect is how many of InitialMembers, the founder included,
	// must be reachable for founding. Default: a majority of them.
	BootstrapExpect int
	// DataDir holds the identity, the log and the snapshots. Default
	// "./clusterkit-data". Never share it between nodes; to make a node a new
	// one, delete it whole.
	DataDir string

	// Services maps a service name to the address at which this node offers
	// it; every node and client sees it in the node's record.
	Services map[string]string
	// Zone names the node's failure domain. Replicas of a partition are
	// spread over zones. Default: none.
	Zone string
	// Weight is the node's share of replicas and primaries relative to the
	// others. Default 1.
	Weight int
	// Hash maps keys to partitions: "xxhash64" (default), "fnv1a" or "md5".
	// It is fixed when the cluster is founded.
	Hash string
	// Config is what the cluster is founded as. On a node that joins, a field that is
	// set must agree with the cluster, but for ReplicationFactor, which Configure changes;
	// others are adopted.
	Config *Config

	// Volatile says that the application's data dies with the process, as that of a
	// cache in memory does: a node that restarts is empty, and copies. Where all that
	// held a partition have restarted it begins anew with what is left, and
	// OnDataLoss, the log and clusterkit_data_losses_total say so. Default: the data is
	// on disk, and a node that is back has all that it went with.
	Volatile bool
	// HealAfter is how long a node may be away before its replicas are given
	// to other nodes; negative: never. It goes into the cluster's record if that
	// has none yet, and counts there: see Configure. Default 60 s.
	HealAfter time.Duration
	// MaxVoters is the largest number of nodes that vote in Raft; odd, at most 9.
	// It goes into the cluster's record like HealAfter. Default 5.
	MaxVoters int
	// Withdraw is how long /ready says no before Stop or Leave ends the node, which serves
	// and forwards meanwhile, so that load balancers send it nothing any more: their
	// interval times the failures that they wait for. At most 4.5 s: Stop takes no
	// longer for it than it may without. Default 0.
	Withdraw time.Duration
	// MinLease is how long a lease lasts while all nodes answer at once: 50 ms to 1.5 s. A node
	// that hangs or is cut off is replaced after about that and a quarter more, and so is one that
	// merely stalls for as long. Leases are renewed twice in their time, which is most of what an
	// idle node does; where answers are slow they grow by themselves. That of the node which leads
	// Raft counts: give all the same. Default 400 ms.
	MinLease time.Duration
	// Profile tunes failure detection by gossip. Default ProfileLAN.
	Profile Profile
	// CrashLinksOff switches crash links off, for networks in which a proxy between
	// the nodes ends their connections and takes the addresses and ports of both
	// sides: other proxies, firewalls and routers do no harm. A crash then fails over when
	// the node's lease has ended (see MinLease) instead of within tens of milliseconds.
	CrashLinksOff bool

	// TLS secures the cluster port, and the HTTP API if it says so. Required when
	// RaftAddr is not a loopback address, unless Insecure is set. Default: none, and the
	// nodes of the machine prove to each other that they may read each other's DataDir,
	// for which they need one account.
	TLS *TLS
	// GossipKeys encrypt and authenticate gossip: AES keys of 16, 24 or 32 bytes,
	// of which the first encrypts and all decrypt. Who holds one is trusted with
	// the cluster's membership. Required when GossipAddr is not a loopback
	// address, unless Insecure is set. Default: one made of the ClusterID, which
	// every node tells.
	GossipKeys [][]byte
	// AllowedCIDRs are the networks that nodes have addresses in, such as
	// "10.0.0.0/8": addresses in them are believed whoever tells them, and no
	// node is dialled elsewhere. The same on every node. Default: none, and an
	// address is believed if it is that of the connection on which it is told;
	// link-local, multicast and unspecified ones never.
	AllowedCIDRs []string
	// Insecure lets a node without TLS or without GossipKeys listen on addresses
	// that are not loopback ones, and has it ask for no proof: whoever reaches it then
	// owns the cluster. The same on every node. With TLS set as well the node speaks to
	// those without certificates, too: so a running cluster gets them. It also takes operations over HTTP from
	// everybody where there is neither AuthToken nor Authorize. It is logged as a warning
	// at every start, and the metric clusterkit_insecure is 1.
	Insecure bool

	// OnQuorumLoss says what becomes of a node that has no lease, because it is
	// cut off from the Raft quorum, or there is none. Default Fence.
	OnQuorumLoss QuorumLoss

	// AuthToken is the secret that operations over HTTP must carry, as
	// "Authorization: Bearer TOKEN": 16 to 512 characters that no one can guess
	// (head -c 32 /dev/urandom | base64), the same on every node. Default: none. Whoever
	// can read DataDir operates its node in any case: clusterkit does on the same machine,
	// and so does who sends what is in the file operator-token there.
	AuthToken string
	// Authorize decides about requests instead of AuthToken: nil admits, an error that wraps
	// ErrForbidden is answered with 403, any other with 401, with its text. It is
	// called concurrently, for every request that needs permission, and must not
	// read the body. BearerTokens makes one that knows several tokens.
	Authorize func(*http.Request) error
	// HTTPNames are further names by which the HTTP API is asked: those of a load
	// balancer, of a proxy, or of the server that Handler is mounted in. Requests for
	// names that this node does not know are refused, since any web site can have a
	// name of its own lead here; probes and HTTPS are not asked. Default: the hosts of
	// the addresses in these options, and the machine's name.
	HTTPNames []string
	// AuthReads makes reads over HTTP need permission too, but for /health,
	// /ready and the dashboard's empty page.
	AuthReads bool
	// Profiling serves the profiles of the Go runtime under /debug/pprof/ of the
	// HTTP API, to who may operate the cluster. Default: nobody gets them.
	Profiling bool

	// Logger receives what the node has to say, and nothing more when Stop has
	// returned. The same line comes once, and then, a minute later at the soonest, with
	// how often it was repeated. Default slog.Default().
	Logger *slog.Logger
	// Network replaces the machine's network. Default: the machine's.
	Network Network
	// Clock replaces the clock by which this node counts its lease, for tests
	// and simulations. Default: the machine's, which goes on while it sleeps.
	Clock Clock
}

// QuorumLoss says what becomes of a primary without a lease.
type QuorumLoss = config.QuorumLoss

const (
	// Fence makes IsPrimary false without a lease: a node that is cut off stops
	// owning before another one may begin. For everything that must not be
	// written twice.
	Fence = config.Fence
	// Serve goes on by the map that was applied last. Two nodes may take
	// themselves for the primary of one partition until the cut is healed; their
	// epochs tell them apart. For caches.
	Serve = config.Serve
)

// Clock is a clock that never goes back; only differences count.
type Clock = config.Clock

// Profile tunes gossip for a kind of network.
type Profile = config.Profile

// The profiles.
const (
	// ProfileLocal is for nodes on one machine.
	ProfileLocal = config.ProfileLocal
	// ProfileLAN is for one data centre: gossip gives a silent node up within seven
	// seconds. Leases notice silence sooner, whatever the profile.
	ProfileLAN = config.ProfileLAN
	// ProfileWAN is for nodes that are far apart.
	ProfileWAN = config.ProfileWAN
)

// TLS secures the cluster port: both ends of every connection show a
// certificate of one authority that says "node" (node.<Domain>), by TLS 1.3. A
// certificate that names NodeIDs (<id>.node.<Domain>) is good for these only.
// `clusterkit cert` makes them. All nodes of a cluster have TLS, or none, but for the
// rolling restarts that switch it on or off: see Options.Insecure.
//
// CA is a PEM file of the authorities that this node believes, Cert one of its
// certificate, then those that lead to one of them, Key one of the private key: all are
// required, and followed when they change. Domain is what the names of roles end in, by
// default "clusterkit". HTTP says whether the HTTP API speaks TLS too.
type TLS = config.TLS

// HTTPSecurity says how the HTTP API is reached.
type HTTPSecurity = config.HTTPSecurity

const (
	// HTTPPlain is HTTP without TLS, the default.
	HTTPPlain = config.HTTPPlain
	// HTTPS shows the node's certificate, and needs none of clients.
	HTTPS = config.HTTPS
	// HTTPSMutual also lets in only those who show a certificate of the
	// authority that says "client" (client.<Domain>) or "node".
	HTTPSMutual = config.HTTPSMutual
)

// Network is the network as ClusterKit uses it: Listen and ListenPacket open TCP
// listeners and UDP sockets at a host:port, DialContext opens a stream. Options.Network
// replaces the machine's, for instance by an in-memory network in tests that run in a
// testing/synctest bubble. Its methods may be called concurrently.
type Network = config.Network

// BearerTokens returns a function for Options.Authorize that admits requests
// with "Authorization: Bearer" and one of the tokens; empty ones admit nobody.
// Comparing takes the same time whatever is sent. To change the token of a
// cluster, give every node both, then every client and AuthToken the new one,
// then take the old one away.
func BearerTokens(tokens ...string) func(*http.Request) error { return ckhttp.BearerTokens(tokens...) }
