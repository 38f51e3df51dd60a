// Package peer implements the cluster port, the TCP port on which nodes talk to each other. It
// multiplexes several kinds of streams. Each stream is one connection, and starts with a preamble of a
// kind byte, a 16-byte cluster tag and a version byte.
//
//	kind  stream               consumer
//	'R'   Raft                 raftstore
//	'C'   RPCs in JSON         Server
//	'L'   crash link           gossip
//	'l'   lease protocol       raftstore/lease
//	'A'   application data     internal/transport/streams
//	'T'   a forwarded client   internal/transport/streams
//	'H'   routed requests      workload/internal/route
//
// For example, the leader opens a lease stream to node-3 by dialing its RaftAddr, and sending 'l', the tag and the
// version. The port of node-3 reads these 18 bytes, and hands the connection to package lease.
//
// A consumer accepts its kind through Port.Streams. The tag is derived from the ClusterID, so the port
// closes a stream from another cluster before any consumer reads it.
// One more kind, 'M', has no consumer. It names the node that the caller expects; see Port.Recall.
//
// The version is the one that the dialer speaks. If the port does not support it, it responds with the byte 0xff
// and the lowest and highest version that it supports. Otherwise the port itself sends nothing.
//
// With Config.Security, mutual TLS authenticates the peer and encrypts the whole stream, including the
// preamble. With or without TLS, Limits bounds the resources that a client can hold.
//
// The RPCs (see Handler) propose a Raft entry, report a crash, wait for a topology version, and fetch a
// node's identity. This package only transports them; the Handler makes all decisions.
package peer
