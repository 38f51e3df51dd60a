// Package cluster is internal to ClusterKit, and may change with any release. It runs systems under
// test as real processes, on loopback or on emulated hosts, and observes ClusterKit nodes over HTTP.
//
// System, Deployment and Client describe any replicated key-value store. Cluster adds what is
// specific to ClusterKit. The package signals only processes that it started.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster/network"
)

// System is a key-value store in one configuration.
type System struct {
	// Name identifies the system on the command line and in reports.
	Name string
	// Durability says where an acknowledged write is stored, such as "2 of 3 disks".
	Durability string
	// Linearizable is true if the system promises linearizable reads and writes.
	Linearizable bool
	// Asynchronous is true for an example whose primary acknowledges a write before it replicates it.
	Asynchronous bool
	// Programs lists the directories that Start passes to Build.
	Programs []string
	// Start starts the nodes and waits until they serve. On failure it leaves no process running.
	Start func(ctx context.Context, spec Spec) (Deployment, error)
	// Serve runs one node until ctx ends. It is set if the harness binary itself is the node
	// program; see ServeVariable.
	Serve func(ctx context.Context) error
}

// ServeVariable is the environment variable that makes the harness binary call the Serve function
// of the named system.
const ServeVariable = "BENCH_SERVE"

// Spec describes a deployment. A system ignores the fields that do not apply to it.
type Spec struct {
	// Dir receives one directory per node. The caller owns it.
	Dir string
	// Nodes is the initial number of nodes. 0 selects the system's default, which is 5 for ClusterKit.
	Nodes int
	// Partitions defaults to 64, and Replicas to 3.
	Partitions, Replicas int
	// Env is added to the environment of every node.
	Env map[string]string
	// Network gives each node its own host. If it is nil, nodes use free loopback ports.
	Network *network.Network
	// TLS enables HTTPS and encryption between nodes, with certificate files and a gossip key. It builds CLIProgram.
	TLS bool
	// Secret does the same with a secret, and takes precedence over TLS.
	Secret bool
	// Prepare, if set, is called for each node before its first start.
	Prepare func(*Node) error
}

// IsSecure reports whether the nodes have certificate files or a secret.
func (s Spec) IsSecure() bool { return s.TLS || s.Secret }

// Deployment is a running System.
type Deployment interface {
	// Nodes returns all nodes, running or not, in the order of their creation.
	Nodes() []*Node
	// NewClient returns a new client, which the caller must close.
	NewClient(ctx context.Context) (Client, error)
	// Owners returns a function that maps a key to the node that served it at the time of this call.
	Owners(ctx context.Context) (func(key string) *Node, error)
	// WaitSettled waits until all running nodes serve and all replicas are in sync.
	WaitSettled(ctx context.Context) error
	// StopNode shuts a node down gracefully, as the system's documentation recommends.
	StopNode(ctx context.Context, n *Node) error
	// Close kills all nodes.
	Close()
}

// Client reads and writes keys. It is safe for concurrent use. A failed write may still take effect
// later, unless its error matches ErrNotApplied.
type Client interface {
	// Get returns "" if the key is absent.
	Get(ctx context.Context, key string) (string, error)
	// Set stores a value, which must not be empty.
	Set(ctx context.Context, key, value string) error
	Delete(ctx context.Context, key string) error
	Close() error
}

// ErrNotApplied marks a failed write that has no effect, now or later.
var ErrNotApplied = errors.New("the write was not applied")

// Sleep waits for d. It returns the context's error if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err()
}

// Poll calls try every 10 ms until it returns nil. If ctx ends first, the error names the
// awaited condition and includes the last error of try.
func Poll(ctx context.Context, condition string, try func() error) error {
	var last error
	for {
		err := try()
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil { // An interrupted try says nothing about the condition.
			last = err
		}
		if Sleep(ctx, 10*time.Millisecond) != nil {
			return fmt.Errorf("waiting for %s: %w: %w", condition, ctx.Err(), last)
		}
	}
}
