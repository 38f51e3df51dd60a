// Package adminclient is the client of a node's HTTP API that the commands of cmd/clusterkit use.
//
// A [Client] sends single requests to one node. A [Batch] is for a job that sends many, such as a backup: it retries
// them, changes to another node, and keeps to one cluster. Errors are written for the operator of a command.
package adminclient

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

const (
	handshakeTimeout = 3 * time.Second
	// ResponseTimeout covers a whole response, for a cluster of any size.
	ResponseTimeout = 10 * time.Second
	// operationTimeout limits a POST request. It is longer than the node's own timeout.
	operationTimeout = 15 * time.Second
	// MaxResponseBytes limits a response body. It is several times the largest valid response.
	MaxResponseBytes = 256 << 20
	// maxReservedBytes is how far the client trusts the stated length of a body. It covers a page of a backup.
	maxReservedBytes = 8 << 20
	// maxErrorBytes limits the body of an error response.
	maxErrorBytes = 64 << 10
	// expectContinueBytes is the body size above which a request uses "Expect: 100-continue".
	expectContinueBytes = 4 << 10
)

// Client sends requests to one node. It has no state, so a copy is an independent client.
type Client struct {
	Addr Address
	// Dial opens a connection, and should give up after a few seconds. It is required.
	Dial func(ctx context.Context, network, addr string) (net.Conn, error)
	// LoadCredentials is called for each request, so that a long job survives their rotation. Default: none.
	LoadCredentials func() (Credentials, error)

	// ClusterID, if set, makes a node of another cluster reject the requests.
	ClusterID string
	// MinVersion, if set, makes a node with an older topology reject the requests.
	MinVersion uint64
	// OffersCredentials repeats even a successful request with the user's credentials, for a public document that
	// tells an operator more.
	OffersCredentials bool
	// HeaderTimeout limits the wait for the header of a response. Default: ResponseTimeout.
	HeaderTimeout time.Duration
}

// Result is the response to a successful operation.
type Result struct {
	Version uint64 `json:"version"` // the node's topology version after the operation
}

// newHTTPClient returns a client with timeouts for every phase except reading the body, which
// may be an event stream. It keeps no idle connection, because a command sends only a few requests.
//
// DisableKeepAlives would ask the node to close first. Its kernel would then respond to our closing TLS alert with a
// reset, which ends a "kubectl port-forward".
func (c Client) newHTTPClient(tlsConfig *tls.Config) *http.Client {
	return &http.Client{
		Transport: &http.Transport{
			DialContext: c.Dial, TLSClientConfig: tlsConfig, TLSHandshakeTimeout: handshakeTimeout,
			ResponseHeaderTimeout: cmp.Or(c.HeaderTimeout, ResponseTimeout),
			ExpectContinueTimeout: ResponseTimeout, MaxIdleConnsPerHost: -1,
		},
		// The API never redirects, so a redirect comes from some other server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// Open sends a GET request and returns the response if its status is 200.
// The caller must close the response body.
func (c Client) Open(ctx context.Context, path string, query url.Values) (*http.Response, error) {
	u := c.Addr.Base.JoinPath(path) //#nosec G125 -- callers pass constants and escaped segments
	u.RawQuery = query.Encode()
	return c.Send(ctx, http.MethodGet, u, nil, nil)
}

// Send sends an authenticated request and returns the response if its status is 200 or 204.
// The caller must close the response body.
func (c Client) Send(
	ctx context.Context, method string, u *url.URL, body io.Reader, header http.Header,
) (*http.Response, error) {
	credentials, err := c.credentials(ctx)
	if err != nil {
		return nil, err
	}
	if c.Addr.IsSchemeOmitted && credentials.TLS != nil {
		u.Scheme = "https"
	}
	req, err := http.NewRequestWithContext(ctx, method, u.String(), body)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, header)
	if c.ClusterID != "" {
		req.Header.Set(streams.ClusterHeader, c.ClusterID)
	}
	if c.MinVersion != 0 {
		req.Header.Set(api.MinVersionHeader, strconv.FormatUint(c.MinVersion, 10))
	}
	if req.ContentLength > expectContinueBytes {
		// A node that demands authentication closes the connection without reading the body.
		// With a large body in flight, the resulting TCP reset would discard its response.
		req.Header.Set("Expect", "100-continue")
	}
	resp, err := c.doAuthenticated(req, credentials)
	if errors.Is(err, clientauth.ErrPlaintext) {
		return nil, fmt.Errorf("%s: %w: use HTTPS, run the command on the node's host without a token, "+
			"or pass --token-in-clear on a trusted network", u.Host, err)
	}
	if certs.IsDistrust(err) {
		return nil, fmt.Errorf("%s %s (%w)", u.Host, credentials.Distrust, errors.Unwrap(err))
	}
	if err != nil {
		var urlErr *url.Error
		if errors.As(err, &urlErr) {
			err = urlErr.Err // avoid printing the address twice
		}
		isCanceled := errors.Is(ctx.Err(), context.Canceled)
		return nil, &UnreachableError{host: u.Host, Cause: err, isAddrAtFault: !c.Addr.isDiscovered && !isCanceled}
	}
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusNoContent {
		return resp, nil
	}
	defer func() { _ = resp.Body.Close() }()
	var failure struct {
		Error *Error `json:"error"`
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
	if u.Scheme == "http" && resp.StatusCode == http.StatusBadRequest && bytes.Contains(text, []byte("HTTPS")) {
		return nil, fmt.Errorf("%s uses HTTPS: set --secret-file or CLUSTER_SECRET_FILE, or --ca or CLUSTERKIT_CA, "+
			"and give the address without http://", u.Host)
	}
	if err == nil && json.Unmarshal(text, &failure) == nil && failure.Error != nil && failure.Error.Code != "" {
		failure.Error.Header = resp.Header
		return nil, fmt.Errorf("%s returned an error: %w", u.Host, failure.Error)
	}
	return nil, NotAPIError(u, resp.Status)
}

// Get sends a GET request and decodes the JSON response into result.
func (c Client) Get(ctx context.Context, path string, query url.Values, result any) error {
	ctx, cancel := context.WithTimeout(ctx, ResponseTimeout)
	defer cancel()
	return c.GetUntilDone(ctx, path, query, result)
}

// GetUntilDone is like Get, but waits for the body until ctx is done.
func (c Client) GetUntilDone(ctx context.Context, path string, query url.Values, result any) error {
	resp, err := c.Open(ctx, path, query)
	if err != nil {
		return err
	}
	return DecodeResponse(resp, result)
}

// Post sends request as JSON and decodes the JSON response into result.
func (c Client) Post(ctx context.Context, path string, request, result any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	//#nosec G125 -- callers pass constants and escaped segments
	return c.PostBytes(ctx, c.Addr.Base.JoinPath(path), "application/json", body, result)
}

// PostBytes sends body unchanged and decodes the JSON response into result.
func (c Client) PostBytes(ctx context.Context, u *url.URL, contentType string, body []byte, result any) error {
	ctx, cancel := context.WithTimeout(ctx, max(operationTimeout, c.HeaderTimeout))
	defer cancel()
	resp, err := c.Send(ctx, http.MethodPost, u, bytes.NewReader(body), http.Header{"Content-Type": {contentType}})
	if err != nil {
		return err
	}
	return DecodeResponse(resp, result)
}

// ReadResponse appends the text of a JSON response to body, and closes the response.
func ReadResponse(resp *http.Response, body *bytes.Buffer) error {
	defer func() { _ = resp.Body.Close() }()
	u := resp.Request.URL
	if contentType := resp.Header.Get("Content-Type"); !strings.HasPrefix(contentType, "application/json") {
		return NotAPIError(u, fmt.Sprintf("content type %q", contentType))
	}
	body.Grow(int(min(max(resp.ContentLength, 0), maxReservedBytes)) + bytes.MinRead)
	if _, err := body.ReadFrom(io.LimitReader(resp.Body, MaxResponseBytes)); err != nil {
		return fmt.Errorf("read response from %s: %w", u.Host, err)
	}
	return nil
}

// DecodeResponse decodes a JSON response into result and closes the body.
func DecodeResponse(resp *http.Response, result any) error {
	var body bytes.Buffer
	if err := ReadResponse(resp, &body); err != nil {
		return err
	}
	err := json.Unmarshal(body.Bytes(), result)
	if errors.Is(err, version.ErrIncompatible) {
		return err
	}
	if err != nil {
		return NotAPIError(resp.Request.URL, UnexpectedJSON)
	}
	return nil
}
