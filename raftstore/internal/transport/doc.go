// Package transport carries Raft requests between cluster ports. It replaces raft.NetworkTransport, which does not
// reveal the connection that a request arrived on. A node needs the connection to check the sender's ID against the
// peer's certificate.
//
// Suppose that an attacker has the certificate of node-3, and sends a vote request in the name of node-2. Raft would
// believe the name. This transport compares it with the certificate in step 3, and refuses the request:
//
//  1. The sender checks that its storage is healthy, and resolves the receiver's current address.
//  2. It takes a pooled connection, or dials and authenticates one. A new connection starts with a preamble that has
//     the receiver's UUID and the cluster ID. Any other server closes it.
//  3. The receiver reads the request within a time and size limit, validates it, and authenticates the sender.
//  4. Raft's main loop handles the request. The sender records the progress from the response in its [Tracker].
//
// A connection has one sender and at most one request in flight, so responses need no IDs. When a peer restarts, its
// pooled connections fail, and the sender repeats the request on a new one. When a leader's disk stalls, step 1 stops
// its heartbeats, and the other voters elect a new leader. When a follower's disk stalls, the transport answers the
// heartbeats, and the leader stays.
package transport
