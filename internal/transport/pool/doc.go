// Package pool holds the connections of routes, caches and tables to other nodes, and closes them when their peer
// is gone.
//
// Suppose that a firewall separates node-2 from node-3, and both keep their leases. Node-2 sends node-3 two heartbeats
// a second, and gets no response. After 3 s it closes its connections to node-3, which ends the requests in flight.
// Dials then fail immediately, so their callers know that they have sent nothing. Node-2 keeps trying to restore the
// heartbeat, and dials succeed again as soon as it has.
//
// A process that hangs or loses its network closes no connection, and a request may be silent for minutes without
// being stuck. A connection therefore cannot tell whether its peer is dead. The pool decides that once for each peer,
// from the topology and from one heartbeat:
//
//	responsive --3 s without a heartbeat--> silent --a heartbeat--> responsive
//	responsive, silent --the cluster marks it as failed, or lists another process--> gone
//	responsive --it stops gracefully, or leaves--> leaving --3 s without a heartbeat--> gone
//
// The heartbeat has a connection of its own, so a slow reader on another connection cannot delay it. TCP_USER_TIMEOUT
// would close such a connection. The heartbeat runs only while a peer is in use, and costs two bytes a second in each
// direction. The node that responds to it closes the connections that it has accepted when it stops; see [Callers].
//
// This node's lease plays no part, so an election closes nothing.
package pool
