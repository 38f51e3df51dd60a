// Package certs holds and verifies the TLS certificates of a cluster. A certificate authority (CA)
// signs all of them. The DNS names in a certificate define the role of its holder:
//
//	node.<domain>       a node, which may open and accept streams on the cluster port
//	<id>.node.<domain>  restricts a node certificate to this NodeID
//	client.<domain>     a client of the HTTP API
//	operator.<domain>   a client of the HTTP API with all rights
//
// Suppose that the certificate of node-1 has the names node.clusterkit and node-1.node.clusterkit. Its
// holder can open a stream on the cluster port from any address, but only as node-1. A certificate of
// the same CA with the name client.clusterkit can call the HTTP API, and the cluster port refuses it.
//
// The default domain is "clusterkit". Clusters that share a CA use different domains.
// A certificate may also list host names and IP addresses for browsers. Nodes ignore them and
// verify only the role, because the address of a node can change.
//
// [Open] returns the [Store] of a node. With a secret, the Store issues the node's certificates in memory, and renews
// them. With files, it reloads them when they change, and keeps the previous certificates if the new ones are invalid.
package certs
