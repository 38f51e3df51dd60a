package adminclient

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/http/httptrace"
	"slices"

	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/util/interrupt"
)

// Credentials say how a client and a node prove who they are. With the zero value, the client uses plain HTTP, and has
// the rights of the local user.
type Credentials struct {
	// TLS verifies the node. It is nil for plain HTTP.
	TLS *tls.Config
	// Distrust follows the node's address in the error for a certificate that either side does not accept.
	Distrust string
	// HasCertificate means that the user has given a client certificate.
	HasCertificate bool
	Token          string
	// TokenInClear allows sending the token to another host over plain HTTP.
	TokenInClear bool
}

func (c Client) credentials(ctx context.Context) (Credentials, error) {
	if c.LoadCredentials == nil {
		return Credentials{}, nil
	}
	return interrupt.Await(ctx, c.LoadCredentials) // The file of a token may be a pipe.
}

// doAuthenticated sends a request with the user's credentials. A user who has given a token or a certificate has
// chosen its role, so only a command with neither continues with the rights of the local user.
func (c Client) doAuthenticated(req *http.Request, credentials Credentials) (*http.Response, error) {
	client, token, inClear := c.newHTTPClient(credentials.TLS), credentials.Token, credentials.TokenInClear
	resp, err := clientauth.DoWithToken(client, req, token, inClear)
	if err != nil || isFromTable(resp) {
		return resp, err
	}
	var retried *http.Response
	switch {
	case token == "" && !credentials.HasCertificate:
		retried, err = c.retryAsLocalUser(client, req, resp.StatusCode)
	case token != "" && (c.OffersCredentials || mayBeRateLimited(resp)):
		retried, _ = clientauth.RetryWithToken(client, req, token, inClear) // resp explains a failure better.
	}
	if retried == nil && err == nil {
		return resp, nil
	}
	_ = resp.Body.Close()
	return retried, err
}

// mayBeRateLimited reports whether the rate limit of unauthenticated clients may have rejected a read.
func mayBeRateLimited(resp *http.Response) bool {
	isUnauthenticatedRead := resp.Request.Method == http.MethodGet && resp.Request.Header.Get("Authorization") == ""
	return isUnauthenticatedRead && resp.StatusCode == http.StatusServiceUnavailable
}

// isFromTable reports whether a table has produced the response. The node has then accepted the credentials.
func isFromTable(resp *http.Response) bool { return resp.Header.Get("Value-Type") != "" }

// retryAsLocalUser retries a rejected request with local authentication, in which the process proves
// that it can read the node's data directory. It returns nil, nil if the status does not call for
// a retry, or if local authentication fails.
func (c Client) retryAsLocalUser(client *http.Client, req *http.Request, status int) (*http.Response, error) {
	rejections := []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusServiceUnavailable}
	if !c.OffersCredentials && !slices.Contains(rejections, status) {
		return nil, nil
	}
	authenticated := false
	retry := req.Clone(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{
		GotConn: func(httptrace.GotConnInfo) { authenticated = true },
	}))
	if req.GetBody != nil {
		retry.Body, _ = req.GetBody() // cannot fail for an in-memory body
	}
	retry.Header.Del("Authorization")
	transport := clientauth.NewLocalTransport(client.Transport.(*http.Transport))
	//#nosec G704 -- the operator chooses the node's address
	resp, err := (&http.Client{Transport: transport, CheckRedirect: client.CheckRedirect}).Do(retry)
	if err != nil && !authenticated {
		return nil, nil // the caller reports the original rejection, which is more helpful
	}
	return resp, err
}
