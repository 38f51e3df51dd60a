// Package client routes requests from programs outside a ClusterKit cluster. [Client.Transport] sends each HTTP
// request to the primary of its key:
//
//	c, err := client.New([]string{"10.0.0.1:8080"})
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	userOf := func(r *http.Request) string { return r.URL.Query().Get("user") }
//	carts := &http.Client{Transport: c.Transport(userOf)}
//	response, err := carts.Get("http://carts/items?user=alice")
//
// Suppose that node-3 is the primary of "alice", and has just crashed. The connection is refused, so the request has
// not run. The transport waits for the failover, and sends it to the new primary. Had node-3 crashed during the
// request, the error would be [ErrUnknown], because only the caller knows whether a second run is harmless.
//
// For another protocol, such as gRPC, find the node with [Routes.Locate], and connect with [Client.DialContext].
//
// A client needs to reach only one address, such as a load balancer or a published port. If the nodes' own
// addresses are unreachable, the node at that address forwards its connections; see [Forwarding]. If the cluster
// is redeployed with a new ID, calls fail with [ErrClusterChanged], and the application must create a new client.
//
// # The protocol, for other languages
//
// A client fetches the topology, hashes the key, and sends the request. http/openapi.yaml describes the endpoints,
// and docs/client.py is such a client in Python, without tunnels. Test yours with the vectors in ring/testdata and
// client/testdata.
//
// GET /cluster on any node returns the topology. Keep the one with the highest cluster.version, and reject one with
// another cluster.id. After status 503, try the other known nodes, and then the seed addresses. Send a bearer token
// only to this API.
//
// The partition of a key is the hash of its bytes, as an unsigned number, modulo hash_config.modulo. The XXH64 of
// "user:123" is 12838382303697200627, which selects "partition-3" of 16. The modulus doubles in a split.
//
//	algorithm  encoding           number
//	xxhash64   uint64             XXH64 with seed 0
//	fnv1a      uint32             32-bit FNV-1a
//	md5        big_endian_uint32  the first four bytes of the MD5 sum
//
// Ignore unknown fields. But a client that guesses would write to the wrong partition, so refuse a format other than 1,
// an unknown algorithm or encoding, a seed other than 0, a hash_config.format other than "partition-%d", and a topology
// that lacks a partition. For a table, or a route with hash tags, hash only the tag of a key that has one.
//
// Send the request to the partition's primary_node, at its service "http", or at its ip if it has none. Put a random ID
// in the header Clusterkit-Attempt. Repeat the request, with a backoff, only if no connection was made, or if the
// response has that ID in Clusterkit-Refused. Status 503 alone proves nothing, because a handler may relay it. If the
// connection breaks, or the topology shows the node as failed, stop waiting: the outcome is unknown.
//
// A request on a connection that the node has closed has an unknown outcome too. So check that an idle connection is
// still open before you reuse it, and open new ones when the node's incarnation changes, which means a restart.
//
// To follow changes, a client with version 54 asks for /cluster?version=54&wait=30s, which responds as soon as a newer
// topology exists. Keep two such polls open on different nodes, because a hung node cannot report its own failover.
// Back off if a poll ends early without a new topology. Also fetch the topology whenever an attempt fails. Send the
// last ETag in If-None-Match, and an unchanged topology costs only status 304.
//
// Nodes that send the header Clusterkit-Forwarding with the topology can forward connections. Before you send a token
// to a node's ip, ask GET /identity whether that address leads to the node. If not, open a tunnel with
// POST /forward?node=ID at a seed address. Use it like a new connection: start TLS if the API uses it, and authenticate
// again. POST /forward?service=NAME over that connection leads on to one of the node's services.
//
// One check lasts until the node's incarnation or status changes, or a connection to it fails. Another server may take
// over the address unnoticed, so send the token only after a 401 with the challenge Bearer realm="clusterkit".
package client
