package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/adminclient"
	"github.com/skshohagmiah/clusterkit/internal/auth/clientauth"
	"github.com/skshohagmiah/clusterkit/internal/util/setting"
)

const dialTimeout = 3 * time.Second

// apiClient has the flags that say how to reach a node's HTTP API. Commands embed it.
type apiClient struct {
	Addr         adminclient.Address `default:"localhost:8080" env:"CLUSTERKIT_ADDR" placeholder:"HOST:PORT" help:"HTTP API address of any node. Default: ${default}."`
	Token        string              `env:"CLUSTERKIT_TOKEN" placeholder:"TOKEN" help:"Cluster auth token. Other local users can see command lines, so prefer the environment variable or --token-file."`
	TokenFile    string              `env:"CLUSTERKIT_TOKEN_FILE" placeholder:"FILE" help:"File that contains the cluster auth token."`
	TokenInClear bool                `help:"Allow sending the token to a remote node over plain HTTP. Anyone on the network path can read it."`
	tlsFlags

	dial func(ctx context.Context, network, addr string) (net.Conn, error) // set by tests; nil uses net.Dialer
}

// connect returns a client for the flags. It sends no request.
func (a apiClient) connect() adminclient.Client {
	dial := a.dial
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	return adminclient.Client{Addr: a.Addr, Dial: dial, LoadCredentials: a.loadCredentials}
}

// addrFlag returns the value of --addr without a password, or "" if the flag is redundant.
func (a apiClient) addrFlag() string {
	text := a.Addr.String()
	if text == cmp.Or(os.Getenv("CLUSTERKIT_ADDR"), "localhost:8080") {
		return ""
	}
	return text
}

// batch is connect for a command that sends many idempotent requests.
func (a apiClient) batch() *adminclient.Batch { return &adminclient.Batch{Client: a.connect()} }

// get sends a GET request and decodes the JSON response into result.
func (a apiClient) get(ctx context.Context, path string, query url.Values, result any) error {
	return a.connect().Get(ctx, path, query, result)
}

// post sends request as JSON and decodes the JSON response into result.
func (a apiClient) post(ctx context.Context, path string, request, result any) error {
	return a.connect().Post(ctx, path, request, result)
}

// unexpectedJSON returns the error for a response from path that does not match the API's schema.
func (a apiClient) unexpectedJSON(path string) error {
	//#nosec G125 -- callers pass constants
	return adminclient.NotAPIError(a.Addr.Base.JoinPath(path), adminclient.UnexpectedJSON)
}

func (a apiClient) loadCredentials() (credentials adminclient.Credentials, err error) {
	credentials = adminclient.Credentials{
		Distrust: a.explainDistrust(), HasCertificate: a.Cert != "", TokenInClear: a.TokenInClear,
	}
	if credentials.TLS, err = a.tlsConfig(); err == nil {
		credentials.Token, err = a.loadToken()
	}
	return credentials, err
}

// tlsFlags configure HTTPS connections to the API.
type tlsFlags struct {
	secretFlag
	CA     string `name:"ca" env:"CLUSTERKIT_CA" placeholder:"FILE" help:"Use HTTPS, and verify nodes with this CA certificate instead of the secret."`
	Cert   string `env:"CLUSTERKIT_CERT" placeholder:"FILE" help:"Client certificate, if the API requires one."`
	Key    string `name:"key" env:"CLUSTERKIT_KEY" placeholder:"FILE" help:"Private key of --cert."`
	Domain string `default:"clusterkit" help:"DNS suffix of the role names in certificates (TLS.Domain)."`
}

// usesSecret reports whether the secret verifies nodes, instead of --ca. A flag precedes the environment.
func (f tlsFlags) usesSecret() bool {
	isSecretFlag := f.SecretFile != os.Getenv("CLUSTER_SECRET_FILE")
	isCAFlag := f.CA != "" && f.CA != os.Getenv("CLUSTERKIT_CA")
	return f.hasSecret() && f.Cert == "" && (isSecretFlag || !isCAFlag)
}

// tlsConfig returns a configuration that verifies the node role in the server's certificate instead of its host name.
// It returns nil without a secret or --ca. A user who has given a token or a certificate has chosen its role, so the
// secret makes only other users operators.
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

// loadToken returns the token from --token or --token-file, or "" if neither is set. A flag precedes the
// environment.
func (a apiClient) loadToken() (string, error) {
	token := a.Token
	onlyFileIsFlag := a.TokenFile != os.Getenv("CLUSTERKIT_TOKEN_FILE") && token == os.Getenv("CLUSTERKIT_TOKEN")
	if a.TokenFile != "" && (token == "" || onlyFileIsFlag) {
		text, err := setting.ReadFile(a.TokenFile)
		if err != nil {
			return "", fmt.Errorf("read the token from --token-file: %w", err)
		}
		token = setting.Trim(text)
	}
	if strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", errors.New("the token contains whitespace or characters other than printable ASCII: " +
			"copy it exactly, on one line")
	}
	return token, nil
}
