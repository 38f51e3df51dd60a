package clientauth

import (
	"errors"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
)

// maxChallengeBytes limits how much of a response with status 401 is read.
const maxChallengeBytes = 4 << 10

// ErrPlaintext means that a remote node requires the token, but the connection is not encrypted.
var ErrPlaintext = errors.New("the node requires the token, but plain HTTP would expose it to the network")

// DoWithToken sends req without the token. If the response is 401, it retries with token as a bearer token.
// It sends the token over plain HTTP only to a loopback address, unless allowPlaintext is set;
// otherwise it returns an error. A request with a body must have GetBody set.
func DoWithToken(client *http.Client, req *http.Request, token string, allowPlaintext bool) (*http.Response, error) {
	if token != "" {
		req = req.Clone(req.Context())
		req.Header.Set(access.HasTokenHeader, "true")
	}
	resp, err := client.Do(req) //#nosec G704 -- the caller chooses the node
	if err != nil || resp.StatusCode != http.StatusUnauthorized || token == "" {
		return resp, err
	}
	_, _ = io.CopyN(io.Discard, resp.Body, maxChallengeBytes) // The retry can then reuse the connection.
	_ = resp.Body.Close()
	return RetryWithToken(client, req, token, allowPlaintext)
}

// RetryWithToken is the second request of [DoWithToken]. The error is ErrPlaintext if it must not send the token.
func RetryWithToken(
	client *http.Client, req *http.Request, token string, allowPlaintext bool,
) (_ *http.Response, err error) {
	if !allowPlaintext && !IsConfidential(client, req) {
		return nil, ErrPlaintext
	}
	retry := req.Clone(req.Context())
	if req.GetBody != nil {
		retry.Body, err = req.GetBody()
		if err != nil {
			return nil, err
		}
	}
	if req.Method == http.MethodGet && req.URL.Scheme != "https" {
		// If the connection broke, net/http would repeat the request on a new one, which may lead to another server.
		// It does not repeat one with a body that it cannot get again, and it sends no empty body.
		retry.Body, retry.GetBody = io.NopCloser(strings.NewReader("")), nil
	}
	retry.Header.Set("Authorization", "Bearer "+token)
	return client.Do(retry) //#nosec G704 -- the caller chooses the node
}

// IsConfidential reports whether a request of the client is encrypted or stays on this machine. If the client has
// an [http.Transport] with a proxy, that must hold for the connection to the proxy too.
func IsConfidential(client *http.Client, req *http.Request) bool {
	transport, _ := client.Transport.(*http.Transport)
	if req.URL.Scheme != "https" && transport != nil && transport.Proxy != nil {
		proxy, err := transport.Proxy(req)
		if err != nil || (proxy != nil && !isEncryptedOrLocal(proxy)) {
			return false
		}
	}
	return isEncryptedOrLocal(req.URL)
}

func isEncryptedOrLocal(u *url.URL) bool {
	if u.Scheme == "https" || strings.EqualFold(u.Hostname(), "localhost") {
		return true
	}
	ip, err := netip.ParseAddr(u.Hostname())
	return err == nil && ip.Unmap().IsLoopback()
}
