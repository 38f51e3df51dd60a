// Package localauth authenticates a process on the same machine by its ability to read the node's
// DataDir. Such a process already controls the node. Operators use this on HTTPAddr. In a cluster
// without certificates, other nodes use it on the cluster port. A loopback source address would not
// be enough, because a local proxy can forward remote requests.
//
// For example, the user who runs the node types "clusterkit drain node-3" on its machine, without a
// token. The node names a file in its DataDir, the CLI proves that it has read the file, and the drain
// runs. Another OS user cannot read the file, and is refused.
//
// The node keeps a secret token in a file in DataDir. A mutual challenge-response handshake shows
// that both sides know the token:
//
//	client ── hello byte, client nonce ───────────────▶ node
//	       ◀── node nonce, node proof, token path ────
//	       ── client proof ───────────────────────────▶ (the port's usual protocol follows)
//
// Each proof is an HMAC of both nonces and the node's address. The handshake never sends the token,
// so a process that has taken over the port cannot learn it. A handshake relayed from another address
// fails. The client requires that its own OS user owns the token file, because an impostor could
// otherwise name a file of its own.
package localauth
