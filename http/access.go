package http

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"net"
	"net/http"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/auth/localauth"
	"github.com/skshohagmiah/clusterkit/internal/util/guard"
)

// Access configures authorization. With the zero value, any client may read the topology, and only the node's owner
// may read data or run operations. The owner is a client that proves it can read the node's DataDir, either through
// the handshake of package localauth or with the token that OwnerToken returns.
type Access struct {
	// Authorize is called for every request that needs permission: operations, data and, with ProtectReads,
	// most reads. It returns nil to allow the request. An error that wraps access.ErrDenied results in status 403,
	// and any other error in 401. The client receives the error text. Authorize is called concurrently and
	// must not read the body.
	// Default: only the owner has permission.
	Authorize func(*http.Request) error
	// OwnerToken returns the operator token stored in the node's DataDir, or "" if none exists yet. That token
	// grants every permission. Default: no operator token.
	OwnerToken func() string
	// ProtectReads requires permission for reads too. /openapi.yaml and the dashboard's static files are exempt,
	// because they do not reveal the topology. /health and /ready tell other clients only the status. /join-info is
	// exempt because it checks for a node certificate itself.
	ProtectReads bool
	// Certificate returns the identity in the request's client certificate, or false if it has no valid one.
	// Default: no request has one.
	Certificate func(*http.Request) (access.Identity, bool)
	// Policy has the roles and the limits of clients. [New] defaults it to a policy without roles.
	Policy *access.Policy
	// AllowAnyone allows every client to run operations. It has no effect if Authorize is set.
	AllowAnyone bool
	// OwnHostOnly is for a node without credentials. [Handler.Enforce] refuses the clients of other hosts, and those
	// of this host may read the custom data.
	OwnHostOnly bool
}

// BearerTokens returns an Authorize function for [Access] that allows requests whose "Authorization:
// Bearer" header contains one of the tokens. Empty tokens are ignored. The comparison takes constant
// time. Pass the old and the new token to rotate without downtime.
func BearerTokens(tokens ...string) func(*http.Request) error {
	var digests [][sha256.Size]byte
	for _, t := range tokens {
		if t != "" {
			digests = append(digests, sha256.Sum256([]byte(t)))
		}
	}
	return func(r *http.Request) error {
		token, ok := bearerToken(r)
		if !ok {
			return errNoToken
		}
		digest := sha256.Sum256([]byte(token))
		found := 0
		for i := range digests {
			found |= subtle.ConstantTimeCompare(digest[:], digests[i][:])
		}
		if found == 0 {
			return errWrongToken
		}
		return nil
	}
}

var (
	errNoToken    = errors.New("this request needs a token: send Authorization: Bearer TOKEN")
	errWrongToken = errors.New("invalid token: use your role's token; " +
		"operators use Security.AuthToken or the token of `clusterkit keys show`")
)

// bearerToken returns the token in the Authorization header, and whether there is one.
func bearerToken(r *http.Request) (string, bool) {
	values := r.Header.Values("Authorization")
	if len(values) != 1 {
		return "", false // missing, or ambiguous because the header is repeated
	}
	scheme, token, ok := strings.Cut(values[0], " ")
	token = strings.TrimSpace(token)
	return token, ok && token != "" && strings.EqualFold(scheme, "Bearer")
}

// Permission is the level of access that an [Endpoint] requires. The zero value is invalid, so an endpoint that names
// no permission is never served.
type Permission uint8

// The permissions.
const (
	PermNone       Permission = iota + 1 // the response is public, or the endpoint does its own check
	PermRead                             // read cluster state
	PermReadCustom                       // read custom data
	PermOperate                          // change the cluster, or read data that is restricted to operators
	PermData                             // open a stream or use a table, which then checks the client's role
	PermExport                           // read the data of all stores
	PermImport                           // replace the data of all stores, which also changes the cluster
)

// heldBy reports whether a client has the permission. action describes the permission for an error message.
func (p Permission) heldBy(c *access.Client) (held bool, action string) {
	switch p {
	case PermNone, PermRead, PermData:
		return true, ""
	case PermReadCustom:
		return c.CanOperate() || c.CanRead(access.Any, ""), "read custom data, which needs Operate or all tables"
	case PermExport:
		return c.CanRead(access.Any, ""), "make a backup, which reads all tables"
	case PermImport:
		return c.CanOperate() && c.CanWrite(access.Any, ""), "restore a backup, which needs Operate and all tables"
	}
	return c.CanOperate(), "operate the cluster"
}

// check returns an error unless the request has the required permission. Otherwise it returns the request with its
// client, if it has one, in the context.
func (a Access) check(w http.ResponseWriter, r *http.Request, required Permission) (*http.Request, error) {
	if required == PermNone {
		return r, nil
	}
	public := a.isPublic(r, required)
	client, err := a.authenticate(r, required, public)
	if err != nil && public {
		return r, nil // The request needs no credentials, so wrong ones only leave it unauthenticated.
	}
	if err != nil {
		return r, err
	}
	if err := countConnection(w, r, client); err != nil {
		return r, err
	}
	if held, action := required.heldBy(client); !held && !public {
		return r, codeDenied.errorf("%s", client.Denial(action))
	}
	return r.WithContext(access.NewContext(r.Context(), client)), nil
}

// isPublic reports whether a request has a permission without any credentials.
func (a Access) isPublic(r *http.Request, p Permission) bool {
	return !a.ProtectReads && (p == PermRead || (p == PermReadCustom && a.OwnHostOnly && isFromOwnHost(r)))
}

// isFromOwnHost reports whether the client of a request runs on this machine. It asks the connection, because
// middleware may have copied Request.RemoteAddr from a header. An unknown connection or address counts as remote.
func isFromOwnHost(r *http.Request) bool {
	conn := connOf(r).conn
	if conn == nil {
		return false
	}
	_, isUnixSocket := conn.LocalAddr().(*net.UnixAddr)
	return isUnixSocket || localauth.IsSameHost(conn)
}

// authenticate returns the client of a request. A certificate that names a role decides alone, and a role's token
// precedes Authorize. Otherwise an Authorize that accepts any certificate or token would make them operators.
// It marks the connection of an operator, which exempts it from the limits on unauthenticated clients.
func (a Access) authenticate(r *http.Request, required Permission, public bool) (*access.Client, error) {
	certificate, hasCertificate := a.certificate(r)
	if hasCertificate && certificate.Role != access.DefaultRole && certificate.Role != access.NodeRole {
		return a.client(certificate)
	}
	if a.isOwner(r) {
		connOf(r).limit.MarkAuthenticated()
		return a.client(operatorIdentity(r))
	}
	if token, ok := bearerToken(r); ok {
		if identity, found := a.Policy.IdentifyToken(token); found {
			return a.client(identity)
		}
	}

	// A client with a token gets the rights of that token or none, unless the node has no tokens to compare it with.
	sentToken := len(r.Header["Authorization"]) > 0
	withholdsToken := !sentToken && r.Header.Get(access.HasTokenHeader) != ""
	tokenDecides := (sentToken || withholdsToken) && (a.Authorize != nil || a.Policy.HasRoles())

	var err error
	switch {
	case public && !sentToken:
		err = errNoToken
		tokenDecides = false
	case withholdsToken && (tokenDecides || !a.AllowAnyone):
		err = errNoToken
	case a.Authorize != nil:
		if err = a.Authorize(r); err == nil {
			connOf(r).limit.MarkAuthenticated()
			return a.client(operatorIdentity(r))
		}
	case a.AllowAnyone:
		return a.client(operatorIdentity(r))
	case !a.Policy.HasTokens():
		err = errNotOperator
	case !sentToken:
		err = errNoToken
	default:
		err = errWrongToken
	}
	if guard.FaultOf(err) != nil {
		return nil, errInternal // The client is unauthenticated, so it gets no details.
	}
	code := codeUnauthorized
	if err == errNotOperator || errors.Is(err, access.ErrDenied) {
		code = codeForbidden
	}

	// A certificate without a role often serves only for mutual TLS. If it does not suffice, the response
	// therefore asks for a token.
	isData := required == PermData || (required == PermReadCustom && !a.ProtectReads)
	maySuffice := isData || (certificate.Role == access.DefaultRole && a.Policy.HasRoles())
	if hasCertificate && maySuffice && !tokenDecides {
		client, certificateErr := a.Policy.Client(certificate)
		if certificateErr != nil {
			return nil, code.errorf("%v; %v", certificateErr, err)
		}
		if held, _ := required.heldBy(client); held {
			return client, nil
		}
	}
	return nil, code.errorf("%v", err)
}

func (a Access) certificate(r *http.Request) (access.Identity, bool) {
	if a.Certificate == nil {
		return access.Identity{}, false
	}
	return a.Certificate(r)
}

func (a Access) client(id access.Identity) (*access.Client, error) {
	client, err := a.Policy.Client(id)
	if err != nil {
		return nil, codeDenied.errorf("%v", err)
	}
	return client, nil
}

// operatorIdentity tells operators apart by their addresses, because many programs may share AuthToken.
func operatorIdentity(r *http.Request) access.Identity {
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // Clients without an address share the empty name.
	return access.Identity{Role: access.OperatorRole, Name: host}
}

// countConnection moves a connection from the limit on unauthenticated clients to the limits of its client.
// Operators and nodes are exempt, so that other clients cannot lock them out.
func countConnection(w http.ResponseWriter, r *http.Request, client *access.Client) error {
	role := client.Identity().Role
	if role == access.OperatorRole || role == access.NodeRole || connOf(r).mounted {
		return nil
	}
	conn := connOf(r).limit
	if !client.CanOperate() {
		if err := conn.Hold(client.Connect); err != nil {
			return refuseConnection(w, err)
		}
	}
	conn.MarkAuthenticated()
	return nil
}

// countCertificate applies countConnection to a request with a certificate, whatever its path is. Until then,
// the connection of a client counts as unauthenticated.
func (a Access) countCertificate(w http.ResponseWriter, r *http.Request) error {
	identity, ok := a.certificate(r)
	if !ok {
		return nil
	}
	client, err := a.Policy.Client(identity)
	if err != nil {
		w.Header().Set("Connection", "close") // The certificate has no role to count the connection for.
		return nil
	}
	return countConnection(w, r, client)
}

func refuseConnection(w http.ResponseWriter, reason error) error {
	w.Header().Set("Connection", "close")
	return codeConnections.errorf("%v", reason)
}

// Authenticate returns a handler that passes only the requests of authenticated clients to next, each with its
// client in the context. Policy must be set.
func (a Access) Authenticate(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r, err := a.check(w, r, PermData)
		if err != nil {
			writeError(w, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// AuthenticateCertificates is like Authenticate, but passes on requests without a certificate unchanged.
func (a Access) AuthenticateCertificates(next http.Handler) http.Handler {
	if !a.Policy.HasRoles() {
		// Every certificate has all data, and the Authorization header may hold a token of the application.
		a.Authorize = nil
		a.AllowAnyone = false
	}
	authenticated := a.Authenticate(next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		identity, ok := a.certificate(r)
		if !ok || identity.Role == access.NodeRole {
			next.ServeHTTP(w, r)
			return
		}
		if err := a.countCertificate(w, r); err != nil {
			writeError(w, err)
			return
		}
		authenticated.ServeHTTP(w, r)
	})
}

// isOwner reports whether the client has proved that it can read the node's DataDir.
func (a Access) isOwner(r *http.Request) bool {
	if connOf(r).local.Authenticated() {
		return true
	}
	token, ok := bearerToken(r)
	if !ok || a.OwnerToken == nil {
		return false
	}
	ownerToken := a.OwnerToken()
	return ownerToken != "" && subtle.ConstantTimeCompare([]byte(token), []byte(ownerToken)) == 1
}

// metricLabel returns the "who" label of clusterkit_http_access: the clients that have permission p.
func (a Access) metricLabel(p Permission) string {
	switch {
	case p == PermRead && !a.ProtectReads:
		return "anyone"
	case a.Authorize != nil || a.Policy.HasTokens():
		return "token"
	case a.AllowAnyone:
		return "anyone"
	}
	return "owner"
}

var errNotOperator = codeForbidden.errorf("operator permission required: run clusterkit on the node's machine "+
	"as the node's OS user, or send Authorization: Bearer with the contents of %s in its DataDir; "+
	"set Security.Secret or AuthToken on every node to allow remote operators, "+
	"or Security.Insecure to allow all clients",
	localauth.TokenFile)
