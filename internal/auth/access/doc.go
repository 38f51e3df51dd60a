// Package access decides what an authenticated client may do, and limits the resources that it holds on a node.
//
// Package http authenticates a request and obtains its [Client] from the node's [Policy]. The Client then travels
// in the request's context or on the stream's connection to the code that serves the data:
//
//	credentials ──▶ Identity ──Policy.Client──▶ Client ──┬─ NewContext ──▶ FromContext
//	                                                     └─ WrapConn ────▶ OfConn
//
// The decisions are methods of Client. They are pure, and they deny whatever its [Role] does not grant.
package access
