// Package access decides what an authenticated client may do, and limits the resources that it holds on a node.
//
// Suppose that the role "shop" may write the keys of the table "carts" that start with "{acme}/". A client with its
// token may set "{acme}/ann", and scan "{acme}/". It may not scan the whole table, even if that has no other keys. If
// it opens ten connections, they share one limit on bytes and watches.
//
// Package http authenticates a request and obtains its [Client] from the node's [Policy]. The Client then travels
// in the request's context or on the stream's connection to the code that serves the data:
//
//	credentials ──▶ Identity ──Policy.Client──▶ Client ──┬─ NewContext ──▶ FromContext
//	                                                     └─ WrapConn ────▶ OfConn
//
// The decisions are methods of Client. They are pure, and they deny whatever its [Role] does not grant.
//
// Before it looks at any credentials, a node refuses the requests that a foreign web page has sent; see [BrowserGuard].
package access
