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
// The client builds its [Routes] from GET /cluster of any node, and long-polls that endpoint for
// changes. docs/client.md specifies the protocol for other languages. The test vectors are in
// ring/testdata and client/testdata.
package client
