package procs

import (
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"time"
)

// Config says what to run.
type Config struct {
	// Binary is the node program; it takes its options from the environment
	// (NODE_ID, HTTP_ADDR, …).
	Binary string
	// Dir holds a directory per node: its data and its log.
	Dir string
	// Nodes is how many nodes Form starts.
	Nodes int
	// Partitions and Replicas are the cluster's configuration.
	Partitions, Replicas int
	// Env is added to every node's environment. AUTH_TOKEN in it goes into
	// every request to the nodes as well.
	Env map[string]string
	// Place puts the node with this number, from 1, on a host of its own. Default:
	// on loopback, on free ports.
	Place func(number int) (Place, error)
	// TLS is how the nodes' HTTP API and store are asked, where Env has them secure
	// them (TLS_HTTP). Default: in the clear.
	TLS *tls.Config
}

// Place is a host for one node.
type Place struct {
	// Host is the address at which the node listens and is reached.
	Host string
	// Start starts the node's process there.
	Start func(*exec.Cmd) error
}

// Node is one process and where it listens. A node that was killed keeps its
// addresses and its directory.
type Node struct {
	ID                     string
	HTTP, Raft, Gossip, KV string // host:port
	Dir                    string
	Process
	token  string
	tls    *tls.Config
	client *http.Client
}

// Cluster is a set of nodes. Its methods are for one goroutine, but for Close.
type Cluster struct {
	Config
	Nodes  []*Node
	client *http.Client
}

// New prepares a cluster without starting anything.
func New(c Config) (*Cluster, error) {
	cl := &Cluster{Config: c, client: http.DefaultClient}
	if c.TLS != nil {
		cl.client = &http.Client{Transport: &http.Transport{TLSClientConfig: c.TLS, IdleConnTimeout: time.Minute}}
	}
	for range c.Nodes {
		if _, err := cl.Add(); err != nil {
			return nil, err
		}
	}
	return cl, nil
}

// Add prepares one node more: the first founds the cluster, the others join it.
func (c *Cluster) Add() (*Node, error) {
	i := len(c.Nodes) + 1
	id := "node-" + strconv.Itoa(i)
	dir := filepath.Join(c.Dir, id)
	n := &Node{
		ID: id, Dir: dir, Process: Process{Name: id, Args: []string{c.Binary}, Log: filepath.Join(dir, "node.log")},
		token: c.Env["AUTH_TOKEN"], tls: c.TLS, client: c.client,
	}
	if err := n.settle(c.Place, i); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(n.Dir, 0o700); err != nil {
		return nil, err
	}
	env := map[string]string{
		"NODE_ID": n.ID, "NODE_NAME": "Server-" + strconv.Itoa(i), "DATA_DIR": filepath.Join(n.Dir, "data"),
		"PARTITION_COUNT": strconv.Itoa(c.Partitions), "REPLICATION_FACTOR": strconv.Itoa(c.Replicas),
	}
	if i == 1 {
		env["BOOTSTRAP"] = "true"
	} else {
		env["JOIN_ADDR"] = c.Nodes[0].HTTP
	}
	maps.Copy(env, c.Env)
	n.Env = append(os.Environ(), "WITHDRAW=0s") // no load balancer stands before these nodes
	for _, k := range slices.Sorted(maps.Keys(env)) {
		n.Setenv(k, env[k])
	}
	n.tellAddresses()
	c.Nodes = append(c.Nodes, n)
	return n, nil
}

// settle finds addresses for the node with this number.
func (n *Node) settle(place func(int) (Place, error), number int) error {
	if place != nil {
		p, err := place(number)
		if err != nil {
			return err
		}
		n.Launch = p.Start
		n.listenOn(p.Host, []int{8080, 9001, 10001, 8180})
		return nil
	}
	ports, err := FreePorts(4)
	if err != nil {
		return err
	}
	n.listenOn("127.0.0.1", ports)
	return nil
}

func (n *Node) listenOn(host string, ports []int) {
	for i, addr := range []*string{&n.HTTP, &n.Raft, &n.Gossip, &n.KV} {
		*addr = net.JoinHostPort(host, strconv.Itoa(ports[i]))
	}
}

func (n *Node) tellAddresses() {
	n.Setenv("HTTP_ADDR", n.HTTP)
	n.Setenv("RAFT_ADDR", n.Raft)
	n.Setenv("GOSSIP_ADDR", n.Gossip)
	n.Setenv("KV_ADDR", n.KV)
}

// Readdress gives the node another host, on the same ports, from its next
// start on. The caller has moved its place there.
func (n *Node) Readdress(host string) {
	for _, addr := range []*string{&n.HTTP, &n.Raft, &n.Gossip, &n.KV} {
		_, port, _ := net.SplitHostPort(*addr) // it was made by JoinHostPort
		*addr = net.JoinHostPort(host, port)
	}
	n.tellAddresses()
}

// Wrap runs the node's program by another one, from its next start on: the
// wrapper gets the program as its last argument, and must execute it in place.
func (n *Node) Wrap(wrapper ...string) { n.Args = append(slices.Clone(wrapper), n.Args[len(n.Args)-1]) }

// Close kills every node that still runs and waits for its end.
func (c *Cluster) Close() {
	for _, n := range c.Nodes {
		_ = n.Kill() // not running
	}
	if c.TLS != nil {
		c.client.CloseIdleConnections()
	}
}

// Alive returns the nodes whose processes run.
func (c *Cluster) Alive() []*Node {
	var out []*Node
	for _, n := range c.Nodes {
		if n.Running() {
			out = append(out, n)
		}
	}
	return out
}

// Form starts every node, the first one first, and waits until all agree on a
// map in which every partition is healthy.
func (c *Cluster) Form(ctx context.Context) error {
	for i, n := range c.Nodes {
		if err := n.Start(); err != nil {
			return err
		}
		if i == 0 {
			if err := c.Await(ctx, "the first node to serve", func(v Views) bool { return v.Agree() }); err != nil {
				return err
			}
		}
	}
	return c.Settled(ctx)
}

// portBase is below the range from which the kernel takes ports for outgoing
// connections: a node that restarts must find its ports free.
const portBase, portEnd = 20000, 32000

var nextPort = struct {
	sync.Mutex
	port int
}{port: portBase + os.Getpid()*37%(portEnd-portBase-2000)}

// FreePorts returns ports of loopback on which nobody listens, TCP and UDP.
func FreePorts(n int) ([]int, error) {
	nextPort.Lock()
	defer nextPort.Unlock()
	var out []int
	for range portEnd - portBase {
		if nextPort.port++; nextPort.port >= portEnd {
			nextPort.port = portBase
		}
		addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(nextPort.port))
		l, err := net.Listen("tcp", addr)
		if err != nil {
			continue
		}
		u, err := net.ListenPacket("udp", addr)
		_ = l.Close()
		if err != nil {
			continue
		}
		_ = u.Close()
		if out = append(out, nextPort.port); len(out) == n {
			return out, nil
		}
	}
	return nil, errors.New("procs: no free ports on 127.0.0.1")
}
