// Package node tests the members of a cluster through the API of internal/node, on clustertest in virtual time.
// It has only tests. Those that need private state or real sockets are in internal/node.
package node
