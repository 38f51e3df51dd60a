package server

import (
	"cmp"

	"github.com/skshohagmiah/clusterkit/internal/tablehost"
)

// Owner is the store that runs a node's Server. It gives test support access to the server.
type Owner interface {
	// AdjustServer adds a function that changes the server's configuration. Call it before the node starts.
	// The functions run in the reverse order of the calls.
	AdjustServer(adjust func(*Config))
	// Server returns the server, or nil before the node has started.
	Server() *Server
}

// OwnerOf returns the Owner of a node's server. It reports false if the node declares no tables.
func OwnerOf(node tablehost.Node) (Owner, bool) {
	owner, ok := node.Service().(Owner)
	return owner, ok
}

// SkipAllocation makes a new node start faster in a test. Its log is sparse, and by default it has no reserve.
func SkipAllocation(config *Config) {
	config.SparseLog = true
	config.Storage.ReserveBytes = cmp.Or(config.Storage.ReserveBytes, -1)
}
