// Package client routes requests from programs outside a ClusterKit cluster. It finds the primary
// of a key's partition, learns of topology changes within milliseconds, and retries when that is safe.
//
//	c, err := client.New([]string{"10.0.0.1:8080"}, client.WithService("kv"))
//	if err != nil {
//		return err
//	}
//	defer c.Close()
//	err = c.Do(ctx, client.Request{Key: "user:123", Write: true}, func(ctx context.Context, t client.Target) error {
//		return post(ctx, "http://"+t.Addr+"/kv/set", body)
//	})
//
// Suppose that node-3 is the primary of "user:123", and has just crashed. Do calls the function with the address of
// node-3. The connection is refused, so the function returns its error through [Retryable]. Do backs off for a few
// milliseconds, and tries again. As soon as the client has the topology with the failover, it calls the function with
// the address of node-1, and the write succeeds.
//
// The function may use HTTP, gRPC or any other protocol. Its error tells [Client.Do] how to continue:
//
//   - [Redirect]: the node is not the primary. Do retries on the primary.
//   - [Retryable]: the request had no effect. Do retries it.
//   - [Permanent]: the error is the response. Do returns it.
//   - Any other error: the outcome is unknown. Do retries only reads and idempotent writes.
//
// Retries use exponential backoff with jitter. A retry budget and a circuit breaker for each node
// keep them from overloading the cluster.
//
// A client needs to reach only one address, such as a load balancer or a published port. If the nodes' own
// addresses are unreachable, the node at that address forwards its connections; see [Forwarding]. If the cluster
// is redeployed with a new ID, calls fail with [ErrClusterChanged], and the application must create a new client.
//
// The client builds its [Routes] from GET /cluster of any node, and long-polls that endpoint for
// changes. docs/client.md specifies the protocol for other languages. The test vectors are in
// ring/testdata and client/testdata.
package client
