// Package certs issues and verifies the TLS certificates of a cluster. A certificate authority (CA)
// signs all of them. The DNS names in a certificate define the role of its holder:
//
//	node.<domain>       a node, which may open and accept streams on the cluster port
//	<id>.node.<domain>  restricts a node certificate to this NodeID
//	client.<domain>     a client of the HTTP API
//
// The default domain is "clusterkit". Clusters that share a CA use different domains.
// A certificate may also list host names and IP addresses for browsers. Nodes ignore them and
// verify only the role, because the address of a node can change.
//
// [Open] loads the certificate files of a node. The returned [Store] reloads the files when they
// change. If the new files are invalid, it logs an error and keeps the previous certificates.
package certs
