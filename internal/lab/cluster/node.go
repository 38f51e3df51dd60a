package cluster

import (
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"sync/atomic"
)

// Port names one of the four ports of a node. Other systems may use them for any purpose.
type Port int

// The ports of a node.
const (
	HTTP Port = iota
	Raft
	Gossip
	KV
)

// Node is one member of a deployment. It keeps its ports and its directory across restarts.
type Node struct {
	Process
	// ID is "node-1", "node-2" and so on.
	ID string
	// Dir holds the node's log and its data directory.
	Dir string
	// Ports is indexed by Port.
	Ports []int
	// CLI is the binary that RunCLI and StartCLI run. By default they build CLIProgram.
	CLI string

	scheme       string
	token        string
	client       *http.Client
	reservations []io.Closer // one for each loopback port
}

// NewNode creates the directory, host and ports of a node; number starts at 1. The caller sets
// Args, calls spec.Prepare and starts the node, and must eventually close it. No other node on
// this machine receives the same loopback ports until then, even while this node is not running.
func NewNode(spec Spec, number int) (*Node, error) {
	n := &Node{ID: "node-" + strconv.Itoa(number), scheme: "http", client: http.DefaultClient}
	n.Dir = filepath.Join(spec.Dir, n.ID)
	n.Log = filepath.Join(n.Dir, "node.log")
	for name, value := range spec.Env {
		n.Setenv(name, value)
	}
	err := os.MkdirAll(n.Dir, 0o700)
	if err != nil {
		return nil, err
	}
	if spec.Network == nil {
		err = n.reservePorts(4)
		return n, err
	}
	n.Ports = []int{HTTP: 8080, Raft: 9001, Gossip: 10001, KV: 8180}
	n.Host, err = spec.Network.Add(spec.Network.NextAddr())
	return n, err
}

// Addr returns the current host:port of one of the node's ports.
func (n *Node) Addr(port Port) string {
	host := "127.0.0.1"
	if n.Host != nil {
		host = n.Host.Addr().String()
	}
	return net.JoinHostPort(host, strconv.Itoa(n.Ports[port]))
}

// DataPath returns a path inside the node's data directory, or the directory itself.
func (n *Node) DataPath(elements ...string) string {
	return filepath.Join(n.Dir, "data", filepath.Join(elements...))
}

// Readdress moves a stopped ClusterKit node to a new IP address. The node must have a Host.
func (n *Node) Readdress() error {
	if err := n.Host.SetAddr(n.Host.Network().NextAddr()); err != nil {
		return err
	}
	n.exportAddresses()
	return nil
}

func (n *Node) exportAddresses() {
	n.Setenv("HTTP_ADDR", n.Addr(HTTP))
	n.Setenv("RAFT_ADDR", n.Addr(Raft))
	n.Setenv("GOSSIP_ADDR", n.Addr(Gossip))
	n.Setenv("KV_ADDR", n.Addr(KV))
}

// Close kills the node, releases its ports and removes its host. It leaves the directory in place.
func (n *Node) Close() {
	_ = n.Kill() // nothing more can be done about a process that survives SIGKILL
	n.releasePorts()
	if n.Host != nil {
		_ = n.Host.Network().Remove(n.Host) // closing the descriptors loses no data
	}
}

// Running returns the running nodes, without the excluded ones.
func Running(nodes []*Node, excluded ...*Node) []*Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *Node) bool {
		return !n.Running() || slices.Contains(excluded, n)
	})
}

// Addrs returns one address of each node.
func Addrs(nodes []*Node, port Port) []string {
	var addrs []string
	for _, n := range nodes {
		addrs = append(addrs, n.Addr(port))
	}
	return addrs
}

// PIDs returns the process IDs of the running nodes.
func PIDs(nodes []*Node) []int {
	var pids []int
	for _, n := range Running(nodes) {
		pids = append(pids, n.PID())
	}
	return pids
}

// The range lies below the kernel's ephemeral ports, so a restarted node finds its ports free.
const firstPort, portCount = 20000, 12000

var portsTried atomic.Int64

// reservePorts assigns loopback ports that are unused for both TCP and UDP, and that no other node
// has reserved.
func (n *Node) reservePorts(count int) error {
	offset := os.Getpid() * 137 // keeps concurrent programs apart
	for range portCount {
		port := firstPort + (offset+int(portsTried.Add(1)))%portCount
		reservation, err := reservePort(port)
		if err != nil {
			continue
		}
		if !portIsFree(port) {
			_ = reservation.Close() // the socket holds no data
			continue
		}
		n.Ports = append(n.Ports, port)
		n.reservations = append(n.reservations, reservation)
		if len(n.Ports) == count {
			return nil
		}
	}
	n.releasePorts()
	return errors.New("too few free ports on 127.0.0.1")
}

// reservePort opens a socket that is named after the port. Like the port, the name is unique within the network
// namespace, and the kernel frees it when this program exits.
func reservePort(port int) (io.Closer, error) {
	if runtime.GOOS == "linux" {
		return net.ListenPacket("unixgram", "@clusterkit-lab-port-"+strconv.Itoa(port)) // see unix(7)
	}
	// Other systems have no abstract sockets. Their ephemeral ports start at 49152, above this second range.
	return net.ListenPacket("udp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port+portCount)))
}

func (n *Node) releasePorts() {
	for _, reservation := range n.reservations {
		_ = reservation.Close() // a repeated call fails harmlessly
	}
}

func portIsFree(port int) bool {
	addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	tcp, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	defer func() { _ = tcp.Close() }()
	udp, err := net.ListenPacket("udp", addr)
	return err == nil && udp.Close() == nil
}
