// Package tableapi defines the JSON documents of the endpoints that tables add to a node's HTTP API. For example,
// GET /tables returns a [TableReport], and POST /verify a series of [VerifyReport]. replica.Admin returns them too.
// A Go program can decode responses into them without linking the tables. http/openapi.yaml lists the endpoints.
package tableapi
