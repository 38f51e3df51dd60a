package http

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"net/http"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/local"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
	"github.com/skshohagmiah/clusterkit/internal/streams"
)

// Access says who may ask for what. The zero value takes reads from everybody, and
// operations from whoever proves that it may read the node's DataDir: on a connection
// of package local, or with Own.
type Access struct {
	// Authorize decides about every request that needs permission: operations,
	// and with Reads almost everything else. nil admits it, an error that wraps
	// ErrForbidden is answered with 403, any other with 401; its text goes to
	// the client. It is called concurrently, and must not read the body.
	// Default: nobody else has permission.
	Authorize func(*http.Request) error
	// Own returns the token that lies in the node's DataDir, "" before there is one. It
	// is good for everything. Default: there is none.
	Own func() string
	// Reads makes reads need permission as well, but for /health, /ready,
	// /openapi.yaml and the dashboard's files, which say nothing of the cluster, and
	// /entrance, which asks for another proof.
	Reads bool
	// Client reports whether a request has shown a client's certificate, which is good
	// for streams. Default: none has.
	Client func(*http.Request) bool
	// Anyone takes operations from everybody when there is no Authorize.
	Anyone bool
}

// ErrForbidden: whoever asks is known, and may not.
var ErrForbidden = errors.New("forbidden")

// BearerTokens returns an Authorize function for [Access] that admits requests
// with "Authorization: Bearer" and one of the tokens; empty ones admit nobody.
// Comparing takes the same time whatever is sent. Two tokens let clients and
// nodes change over from one to the other.
func BearerTokens(tokens ...string) func(*http.Request) error {
	var sums [][sha256.Size]byte
	for _, t := range tokens {
		if t != "" {
			sums = append(sums, sha256.Sum256([]byte(t)))
		}
	}
	return func(r *http.Request) error {
		token, ok := bearer(r)
		if !ok {
			return errNoToken
		}
		sum, found := sha256.Sum256([]byte(token)), 0
		for i := range sums {
			found |= subtle.ConstantTimeCompare(sum[:], sums[i][:])
		}
		if found == 0 {
			return errWrongToken
		}
		return nil
	}
}

var (
	errNoToken    = errors.New("this needs the cluster's token: send Authorization: Bearer TOKEN")
	errWrongToken = errors.New("the token is not the cluster's: compare it with AuthToken of the node's options")
)

// bearer returns the token that a request carries.
func bearer(r *http.Request) (string, bool) {
	values := r.Header.Values("Authorization")
	if len(values) != 1 {
		return "", false // two of them are somebody's trick
	}
	scheme, token, ok := strings.Cut(values[0], " ")
	token = strings.TrimSpace(token)
	return token, ok && token != "" && strings.EqualFold(scheme, "Bearer")
}

// permission is what a request needs.
type permission uint8

const (
	public    permission = iota // nothing is told that a stranger may not know, or the endpoint asks itself
	toRead                      // looks at the cluster
	toOperate                   // changes it, or shows what only its operators should see
	toStream                    // speaks with the application
)

// needs returns what a request for a route needs. Pure.
func needs(method, path string) permission {
	switch {
	case path == streams.Path:
		return toStream
	case method != http.MethodGet && method != http.MethodHead:
		return toOperate
	case strings.HasPrefix(path, "/debug/"):
		return toOperate
	case path == "/entrance" || path == "/health" || path == "/ready" || path == "/openapi.yaml" || path == "/ui" ||
		strings.HasPrefix(path, "/ui/"):
		return public
	}
	return toRead
}

// permits returns nil if the request may have what it needs.
func (a Access) permits(r *http.Request, p permission) error {
	open := p == toRead && !a.Reads
	switch {
	case p == public:
		return nil
	case a.owns(r), p == toStream && a.Client != nil && a.Client(r):
		strangers.From(r).Known()
		return nil
	case open && (a.Authorize == nil || len(r.Header["Authorization"]) == 0):
		return nil
	case a.Authorize != nil:
		err := a.Authorize(r)
		switch {
		case err == nil:
			strangers.From(r).Known()
			return nil
		case open: // a token that is not needed, and wrong, shows nothing
			return nil
		case errors.Is(err, ErrForbidden):
			return codeForbidden.errorf("%v", err)
		}
		return codeUnauthorized.errorf("%v", err)
	case a.Anyone:
		return nil
	}
	return errNotOperator
}

// owns reports whether whoever asks has proved that it may read the node's DataDir.
func (a Access) owns(r *http.Request) bool {
	if owner(r) {
		return true
	}
	shown, ok := bearer(r)
	return ok && a.Own != nil && a.Own() != "" && subtle.ConstantTimeCompare([]byte(shown), []byte(a.Own())) == 1
}

// who says for a metric who has a permission.
func (a Access) who(p permission) string {
	switch {
	case p == toRead && !a.Reads:
		return "anyone"
	case a.Authorize != nil:
		return "token"
	case a.Anyone:
		return "anyone"
	}
	return "owner"
}

var errNotOperator = codeForbidden.errorf("this needs an operator: use clusterkit on the node's machine, "+
	"with the account that the node has, or send Authorization: Bearer and what is in %s of its DataDir; "+
	"set AuthToken on every node for those elsewhere, or Insecure to let everybody in", local.File)
