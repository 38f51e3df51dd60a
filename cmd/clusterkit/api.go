package main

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
	"net/http/httptrace"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/http/api"
	"github.com/skshohagmiah/clusterkit/internal/auth/certs"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/transport/streams"
	"github.com/skshohagmiah/clusterkit/internal/util/textcheck"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

const (
	dialTimeout     = 3 * time.Second
	responseTimeout = 10 * time.Second // covers the whole response, for a cluster of any size
	// operationTimeout limits a POST request. It is longer than the node's own timeout.
	operationTimeout = 15 * time.Second
	// maxResponseBytes limits a response body. It is several times the largest valid response.
	maxResponseBytes = 256 << 20
	// maxErrorBytes limits the body of an error response.
	maxErrorBytes = 64 << 10
	// expectContinueBytes is the body size above which a request uses "Expect: 100-continue".
	expectContinueBytes = 4 << 10
)

// address is the address of a node's HTTP API. Users write it as HOST:PORT, or as a URL
// if the API is served under a path prefix.
type address struct {
	base          *url.URL
	schemeOmitted bool // the user wrote HOST:PORT, so --ca or a secret selects HTTPS
	isDiscovered  bool // the command has found the address in the topology, so the user has not chosen it
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (a *address) UnmarshalText(b []byte) error {
	invalid := fmt.Errorf("invalid address %q: use the HOST:PORT of a node's HTTP API, such as 127.0.0.1:8080", b)
	text := string(b)
	if !strings.Contains(text, "://") {
		if strings.HasPrefix(text, ":") {
			text = "127.0.0.1" + text
		}
		if _, _, err := net.SplitHostPort(text); err != nil {
			return invalid
		}
		text = "http://" + text
		a.schemeOmitted = true
	}
	u, err := url.Parse(text)
	if err != nil {
		return invalid
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	if !isHTTP || u.Host == "" || u.RawQuery != "" || u.Fragment != "" {
		return invalid
	}
	a.base = u
	return nil
}

// apiClient is a client of a node's HTTP API. Commands embed it, and its exported fields
// become their connection flags.
type apiClient struct {
	Addr         address `default:"localhost:8080" env:"CLUSTERKIT_ADDR" placeholder:"HOST:PORT" help:"HTTP API address of any node. Default: ${default}."`
	Token        string  `env:"CLUSTERKIT_TOKEN" placeholder:"TOKEN" help:"Cluster auth token. Other local users can see command lines, so prefer the environment variable or --token-file."`
	TokenFile    string  `env:"CLUSTERKIT_TOKEN_FILE" placeholder:"FILE" help:"File that contains the cluster auth token."`
	TokenInClear bool    `help:"Allow sending the token to a remote node over plain HTTP. Anyone on the network path can read it."`
	tlsFlags

	// clusterID, if set, makes a node of another cluster reject the requests.
	clusterID string
	// minVersion, if set, makes a node with an older topology reject the requests.
	minVersion uint64
	// offersCredentials repeats even a successful request with the user's credentials, for a public document that
	// tells an operator more.
	offersCredentials bool

	dial func(ctx context.Context, network, addr string) (net.Conn, error) // set by tests; nil uses net.Dialer
	// headerTimeout limits the wait for the header of a response. Default: responseTimeout.
	headerTimeout time.Duration
}

// tlsFlags configure HTTPS connections to the API.
type tlsFlags struct {
	secretFlag
	CA     string `name:"ca" env:"CLUSTERKIT_CA" placeholder:"FILE" help:"Use HTTPS, and verify nodes with this CA certificate instead of the secret."`
	Cert   string `env:"CLUSTERKIT_CERT" placeholder:"FILE" help:"Client certificate, if the API requires one."`
	Key    string `name:"key" env:"CLUSTERKIT_KEY" placeholder:"FILE" help:"Private key of --cert."`
	Domain string `default:"clusterkit" help:"DNS suffix of the role names in certificates (TLS.Domain)."`
}

// usesTLS reports whether the user has given a way to verify nodes.
func (f tlsFlags) usesTLS() bool { return f.CA != "" || f.hasSecret() }

// usesSecret reports whether the secret verifies nodes, instead of --ca. A flag precedes the environment.
func (f tlsFlags) usesSecret() bool {
	isSecretFlag := f.SecretFile != os.Getenv("CLUSTER_SECRET_FILE")
	isCAFlag := f.CA != "" && f.CA != os.Getenv("CLUSTERKIT_CA")
	return f.hasSecret() && f.Cert == "" && (isSecretFlag || !isCAFlag)
}

// tlsConfig returns a configuration that verifies the node role in the server's certificate instead of its host name.
// It returns nil unless usesTLS. A user who has given a token or a certificate has chosen its role, so the secret makes
// only other users operators.
func (a apiClient) tlsConfig() (*tls.Config, error) {
	if (a.Cert == "") != (a.Key == "") || (a.Cert != "" && a.CA == "") {
		return nil, errors.New("incomplete TLS flags: --cert and --key must be used together, and require --ca")
	}
	switch {
	case a.usesSecret():
		secrets, err := a.loadSecrets()
		if err != nil {
			return nil, err
		}
		return clientauth.DeriveTLS(secrets, a.Token != "" || a.TokenFile != "")
	case a.CA != "":
		return clientauth.LoadTLS(a.CA, a.Cert, a.Key, a.Domain)
	}
	return nil, nil
}

// explainDistrust says why a node and this command do not accept each other's certificates, and what to do.
func (f tlsFlags) explainDistrust() string {
	if f.usesSecret() {
		return "does not use this secret: give the command the one that the nodes have"
	}
	return "has another authority, or refuses this client: set --ca to its current authority, and check --cert"
}

// newHTTPClient returns a client with timeouts for every phase except reading the body, which
// may be an event stream. It keeps no idle connection, because a command sends only a few requests.
//
// DisableKeepAlives would ask the node to close first. Its kernel would then respond to our closing TLS alert with a
// reset, which ends a "kubectl port-forward".
func (a apiClient) newHTTPClient() (*http.Client, error) {
	tlsConfig, err := a.tlsConfig()
	if err != nil {
		return nil, err
	}
	dial := a.dial
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	return &http.Client{
		Transport: &http.Transport{
			DialContext: dial, TLSClientConfig: tlsConfig, TLSHandshakeTimeout: dialTimeout,
			ResponseHeaderTimeout: cmp.Or(a.headerTimeout, responseTimeout),
			ExpectContinueTimeout: responseTimeout, MaxIdleConnsPerHost: -1,
		},
		// The API never redirects, so a redirect comes from some other server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}, nil
}

// apiError is an error response from the ClusterKit API.
type apiError struct {
	Code    string `json:"code"`
	Message string `json:"message"`

	header http.Header // of the response
}

func (e *apiError) Error() string { return textcheck.Escape(e.Message) }

// isAPIError reports whether err is an error response from a node, rather than a transport error.
func isAPIError(err error) bool {
	var apiErr *apiError
	return errors.As(err, &apiErr)
}

// hasErrorCode reports whether err is an error response with the given code.
func hasErrorCode(err error, code string) bool {
	apiErr, ok := errors.AsType[*apiError](err)
	return ok && apiErr.Code == code
}

// openGet sends a GET request and returns the response if its status is 200.
// The caller must close the response body.
func (a apiClient) openGet(ctx context.Context, path string, query url.Values) (*http.Response, error) {
	u := a.Addr.base.JoinPath(path) //#nosec G125 -- callers pass constants and escaped segments
	u.RawQuery = query.Encode()
	return a.send(ctx, http.MethodGet, u, nil, nil)
}

// unreachableError means that a request got no response.
type unreachableError struct {
	host  string
	cause error
	// isAddrAtFault is false if the command has chosen the host itself, or has canceled the request.
	isAddrAtFault bool
}

func (e *unreachableError) Error() string {
	if !e.isAddrAtFault {
		return fmt.Sprintf("no response from %s (%v)", e.host, e.cause)
	}
	return fmt.Sprintf("%s cannot be reached: %v: set --addr or CLUSTERKIT_ADDR to the HTTP address of a running node",
		e.host, e.cause)
}

func (e *unreachableError) Unwrap() error { return e.cause }

// mayHaveArrived reports whether the request had a connection, so that the node may have run it.
func (e *unreachableError) mayHaveArrived() bool {
	opErr, ok := errors.AsType[*net.OpError](e.cause)
	return !ok || opErr.Op != "dial"
}

// send sends an authenticated request and returns the response if its status is 200 or 204.
// The caller must close the response body.
func (a apiClient) send(
	ctx context.Context, method string, u *url.URL, body io.Reader, header http.Header,
) (*http.Response, error) {
	client, err := a.newHTTPClient()
	if err != nil {
		return nil, err
	}
	if a.Addr.schemeOmitted && a.usesTLS() {
		u.Scheme = "https"
	}
	req, err := http.NewRequestWithContext(ctx, method, u.String(), body)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, header)
	if a.clusterID != "" {
		req.Header.Set(streams.ClusterHeader, a.clusterID)
	}
	if a.minVersion != 0 {
		req.Header.Set(api.MinVersionHeader, strconv.FormatUint(a.minVersion, 10))
	}
	if req.ContentLength > expectContinueBytes {
		// A node that demands authentication closes the connection without reading the body.
		// With a large body in flight, the resulting TCP reset would discard its response.
		req.Header.Set("Expect", "100-continue")
	}
	token, err := a.loadToken()
	if err != nil {
		return nil, err
	}
	resp, err := a.doAuthenticated(client, req, token)
	if errors.Is(err, clientauth.ErrPlaintext) {
		return nil, fmt.Errorf("%s: %w: use HTTPS, run the command on the node's host without a token, "+
			"or pass --token-in-clear on a trusted network", u.Host, err)
	}
	if certs.IsDistrust(err) {
		return nil, fmt.Errorf("%s %s (%w)", u.Host, a.explainDistrust(), errors.Unwrap(err))
	}
	if err != nil {
		var urlErr *url.Error
		if errors.As(err, &urlErr) {
			err = urlErr.Err // avoid printing the address twice
		}
		isCanceled := errors.Is(ctx.Err(), context.Canceled)
		return nil, &unreachableError{host: u.Host, cause: err, isAddrAtFault: !a.Addr.isDiscovered && !isCanceled}
	}
	if resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusNoContent {
		return resp, nil
	}
	defer func() { _ = resp.Body.Close() }()
	var failure struct {
		Error *apiError `json:"error"`
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
	if u.Scheme == "http" && resp.StatusCode == http.StatusBadRequest && bytes.Contains(text, []byte("HTTPS")) {
		return nil, fmt.Errorf("%s uses HTTPS: set --secret-file or CLUSTER_SECRET_FILE, or --ca or CLUSTERKIT_CA, "+
			"and give the address without http://", u.Host)
	}
	if err == nil && json.Unmarshal(text, &failure) == nil && failure.Error != nil && failure.Error.Code != "" {
		failure.Error.header = resp.Header
		return nil, fmt.Errorf("%s returned an error: %w", u.Host, failure.Error)
	}
	return nil, a.notAPIError(u, resp.Status)
}

// doAuthenticated sends a request with the user's credentials. A user who has given a token or a certificate has
// chosen its role, so only a command with neither continues with the rights of the local user.
func (a apiClient) doAuthenticated(client *http.Client, req *http.Request, token string) (*http.Response, error) {
	resp, err := clientauth.DoWithToken(client, req, token, a.TokenInClear)
	if err != nil || isFromTable(resp) {
		return resp, err
	}
	var retried *http.Response
	switch {
	case token == "" && a.Cert == "":
		retried, err = a.retryAsLocalUser(client, req, resp.StatusCode)
	case token != "" && (a.offersCredentials || mayBeRateLimited(resp)):
		retried, _ = clientauth.RetryWithToken(client, req, token, a.TokenInClear) // resp explains a failure better.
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
func isFromTable(resp *http.Response) bool { return valueTypeOf(resp.Header) != "" }

// retryAsLocalUser retries a rejected request with local authentication, in which the process proves
// that it can read the node's data directory. It returns nil, nil if the status does not call for
// a retry, or if local authentication fails.
func (a apiClient) retryAsLocalUser(client *http.Client, req *http.Request, status int) (*http.Response, error) {
	rejections := []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusServiceUnavailable}
	if !a.offersCredentials && !slices.Contains(rejections, status) {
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

// maxTokenFileBytes limits how much of a token file is read. A token has at most 512 characters.
const maxTokenFileBytes = 4 << 10

// loadToken returns the token from --token or --token-file, or "" if neither is set. A flag precedes the
// environment.
func (a apiClient) loadToken() (string, error) {
	token := a.Token
	onlyFileIsFlag := a.TokenFile != os.Getenv("CLUSTERKIT_TOKEN_FILE") && token == os.Getenv("CLUSTERKIT_TOKEN")
	if a.TokenFile != "" && (token == "" || onlyFileIsFlag) {
		b, err := readPrefix(a.TokenFile, maxTokenFileBytes)
		if err != nil {
			// The error omits the path, which may be a misplaced token.
			return "", fmt.Errorf("read the token file: %w: give --token-file the path of a readable file",
				errors.Unwrap(err))
		}
		token = strings.TrimSpace(string(b))
		if token == "" {
			return "", fmt.Errorf("the token file %s is empty", a.TokenFile)
		}
	}
	if strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", errors.New("the token contains whitespace or characters other than printable ASCII: " +
			"copy it exactly, on one line")
	}
	return token, nil
}

// unexpectedJSON describes, for notAPIError, a response body that does not match the API's schema.
const unexpectedJSON = "unexpected JSON"

// notAPIError returns the error for a response that a ClusterKit node would never send.
// got describes that response.
func (a apiClient) notAPIError(u *url.URL, got string) error {
	return fmt.Errorf("%s is not a ClusterKit API: %s returned %s: use the HTTP address of a node, "+
		"including its path prefix if it has one", u.Host, u, got)
}

// get sends a GET request and decodes the JSON response into result.
func (a apiClient) get(ctx context.Context, path string, query url.Values, result any) error {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	return a.getUntilDone(ctx, path, query, result)
}

// getUntilDone is like get, but waits for the body until ctx is done.
func (a apiClient) getUntilDone(ctx context.Context, path string, query url.Values, result any) error {
	resp, err := a.openGet(ctx, path, query)
	if err != nil {
		return err
	}
	return a.decodeResponse(resp, result)
}

// post sends request as JSON and decodes the JSON response into result.
func (a apiClient) post(ctx context.Context, path string, request, result any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	//#nosec G125 -- callers pass constants and escaped segments
	return a.postBytes(ctx, a.Addr.base.JoinPath(path), "application/json", body, result)
}

// postBytes sends body unchanged and decodes the JSON response into result.
func (a apiClient) postBytes(ctx context.Context, u *url.URL, contentType string, body []byte, result any) error {
	ctx, cancel := context.WithTimeout(ctx, max(operationTimeout, a.headerTimeout))
	defer cancel()
	resp, err := a.send(ctx, http.MethodPost, u, bytes.NewReader(body), http.Header{"Content-Type": {contentType}})
	if err != nil {
		return err
	}
	return a.decodeResponse(resp, result)
}

// decodeResponse decodes a JSON response into result and closes the body.
func (a apiClient) decodeResponse(resp *http.Response, result any) error {
	defer func() { _ = resp.Body.Close() }()
	u := resp.Request.URL
	if contentType := resp.Header.Get("Content-Type"); !strings.HasPrefix(contentType, "application/json") {
		return a.notAPIError(u, fmt.Sprintf("content type %q", contentType))
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return fmt.Errorf("read response from %s: %w", u.Host, err)
	}
	err = json.Unmarshal(body, result)
	if errors.Is(err, version.ErrIncompatible) {
		return err
	}
	if err != nil {
		return a.notAPIError(u, unexpectedJSON)
	}
	return nil
}
