// Package route serves HTTP requests on the primary of their key.
//
// The entry node is the node that receives a request from a client. It finds the key, and either calls the handler or
// forwards the request to the primary over the cluster port. An envelope in a header carries what HTTP does not, such
// as the key and the client's role. Only the server on the cluster port reads envelopes, so a client cannot supply one.
// That server must never take a client's bytes for a request, so it closes a connection after each exchange that could
// leave such bytes behind; see guardConnection.
//
// # One request, two paths
//
//	local:      client ── handlerRequest ── handler ── response ── client
//	forwarded:  client ── sealEnvelope ┄┄ openEnvelope ── handlerRequest ── handler
//	            handler ── response ── linkWriter ┄┄ replayEvents ── response ── client
//
// Both paths build the handler's request with handlerRequest, which hides what an envelope cannot carry. On the way
// back, the entry node repeats the handler's calls on the client's ResponseWriter, so middleware sees the same calls on
// both paths. The type response ends an interrupted response, on whichever node the interruption happens.
// transport.go explains how clients share the connections between nodes.
//
// # Loops
//
// The envelope has the version of the topology in which the sender found the primary. The receiver waits until it has
// applied that version. If it then finds another primary, its topology is strictly newer, and it returns the request to
// the sender with that version; see returnRequest. If the sender has already streamed the body, the receiver forwards
// the request itself. Each further hop therefore needs another committed change of the primary.
//
// # Retries
//
// A node retries a request only until it has obtained a connection for it. The handler therefore runs at most once.
// Status 503 means that it has not run, and status 502 that it may have. rpcCodes has their codes in gRPC.
package route
