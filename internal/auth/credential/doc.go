// Package credential defines the credentials of a cluster: the secret from which they derive, and the names that give a
// certificate its role. It is not public API.
//
// Suppose that a node starts with only a secret. [Secret.Authority] gives it the same certificate authority as its
// peers, and it issues itself a certificate with the DNS name node.clusterkit. A peer finds that name with [HasRole],
// and accepts it as a node. Package certs lists the names of all roles, and verifies the certificates.
//
// # Secrets
//
// A secret is 28 random bytes and their checksum of 4, in base64. HKDF-SHA256 (RFC 5869) expands it for each label:
//
//	clusterkit authority 0  the private key of a certificate authority, for ECDSA on P-256
//	clusterkit gossip       the AES-256 key of gossip
//	clusterkit token        the operators' bearer token
//
// No result reveals another or the secret. The labels and the authority's name are a format: nodes that differ in them
// cannot connect.
package credential
