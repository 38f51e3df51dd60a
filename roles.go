package clusterkit

import (
	"context"
	"fmt"
	"net/http"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

// ErrDenied means that a client's role lacks a permission. The request had no effect. Packages client
// and replica use the same value. Security.Authorize returns it for a client that is authenticated
// but not authorized.
var ErrDenied = access.ErrDenied

// ClientRole is a named set of permissions for clients; see Security.Roles and docs/security.md. It denies
// whatever it does not list, except reading the topology, which every client needs for routing.
type ClientRole struct {
	// Name has 1 to 63 characters from a-z, 0-9 and inner hyphens, and is not "node".
	// "clusterkit cert client NAME --role ROLE" issues a certificate for a role. Required.
	Name string
	// Tokens are bearer tokens that have the role. Each has the form of Security.AuthToken, and counts as
	// one client. Default: only certificates have the role.
	Tokens []string
	// Grants list the data that the role may access. A backup needs a grant for all tables and keys.
	Grants []Grant
	// Operate allows the operations of the HTTP API, such as draining a node and changing custom data.
	// It grants no access to tables. A restore needs Operate and a grant to write all tables and keys.
	// Altering or dropping a table needs Operate and a grant to write all its keys.
	Operate bool
	// Streams lists the protocols of ListenClients that the role may open, or "*" for all. Grants do not
	// apply within such a stream. Tables need no entry.
	Streams []string
	// Limits apply to each client of the role. Default: Security.ClientLimits.
	Limits ClientLimits
}

// Grant allows access to the keys of a table that start with a prefix. A scan or a watch must lie
// within a single grant.
type Grant struct {
	// Table is the name of a table, or "*" for all tables. Required.
	Table string
	// Prefix is compared byte by byte, so "user/1" includes "user/10". It must not end in "*".
	// Default: all keys.
	Prefix string
	// Write also allows changing the keys and calling methods on them. It includes reading, because
	// conditions, Update and the results of methods reveal values. Default: read only.
	Write bool
}

// ClientLimits bound the resources that clients hold on one node. A client is one certificate or one token
// of a role, with all its connections. Operators are told apart by their IP addresses. The zero value of
// a field selects its default.
type ClientLimits struct {
	// Connections limits streams and HTTP connections. A Go client uses up to three for each node.
	// The HTTP connections of operators do not count. Each connection has about 64 KiB of fixed buffers, so the
	// default is at most one connection for each 64 KiB of Bytes.
	Connections int
	// Watches limits the watches of tables. A watch of a prefix counts once for each partition.
	Watches int
	// Bytes limits the memory for requests in flight, for unsent responses, and for the records that scans, watches
	// and transactions hold on the node. The minimum is 16 MiB.
	Bytes int64
}

// Authenticate returns a handler that calls next only for the clients that may open streams; see
// [ClusterKit.ListenClients]. Others get status 401 or 403. The request's context then carries the client's
// role, and every call of a table with that context is subject to the role's grants. Handlers with other
// data must call [CheckAccess]. The grants also restrict calls to the tables of another cluster.
//
// Tokens work in any server. Certificates and the limit on connections need [ClusterKit.Serve].
func (c *ClusterKit) Authenticate(next http.Handler) http.Handler { return c.node.Authenticate(next) }

// CheckAccess returns ErrDenied if ctx carries a role that may not read the key, or may not write it if write
// is true. It returns nil if ctx carries no role; see [ClusterKit.Authenticate].
//
// Tables check their own calls. CheckAccess applies the same grants to data that the application stores
// elsewhere, under a table name of its choice. Permission for a key includes all keys that start with it.
func CheckAccess(ctx context.Context, table, key string, write bool) error {
	client := access.FromContext(ctx)
	verb, allowed := "read", client.CanRead(table, key)
	if write {
		verb, allowed = "write", client.CanWrite(table, key)
	}
	if allowed {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrDenied, client.Denial(fmt.Sprintf("%s key %.100q of table %q", verb, key, table)))
}
