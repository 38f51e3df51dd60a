// Package clientauth authenticates the CLI and package client to the HTTP API. A node does not link it.
//
// It sends the cluster's bearer token only to a node that requires it, and by default only over TLS or loopback.
// A client on the node's machine can instead prove that it may read the node's token file; see [NewLocalTransport].
package clientauth
