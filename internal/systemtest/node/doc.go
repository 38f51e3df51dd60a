// Package node tests the members of a cluster through the API of internal/node, on clustertest in virtual time.
// It has only tests. Those of forming a cluster, of addresses and of private state are in internal/node.
package node
