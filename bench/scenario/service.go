package scenario

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// service is an HTTP service of the user, as the flags of "run -url" describe it.
type service struct {
	urls, headers     []string
	method, body, key string
	ca, cert, certKey string
	accepted          []int
	timeout           time.Duration

	// prepare sets these.
	templates []*workload.Template
	tls       *tls.Config
	transport *http.Transport
}

// serviceFlags are the flags that need -url.
var serviceFlags = []string{"method", "body", "header", "key", "ok", "timeout", "ca", "cert", "cert-key"}

func (s *service) declare(flags command.Flags) {
	appendTo := func(list *[]string) func(string) error {
		return func(value string) error {
			*list = append(*list, value)
			return nil
		}
	}
	flags.Func("url", "measure your own service at this `URL`, in which {key} stands for a key; may be repeated",
		appendTo(&s.urls))
	flags.StringVar(&s.method, "method", "", "with -url, the HTTP method (default: GET, or POST with -body)")
	flags.StringVar(&s.body, "body", "", "with -url, the `text` of the body or @FILE; may contain {key}")
	flags.Func("header", "with -url, a `line` \"Name: value\" or @FILE with lines; may contain {key}, and be repeated",
		appendTo(&s.headers))
	flags.StringVar(&s.key, "key", "key-{n}", "with -url, the `template` of a key; {n} is a random number below -keys")
	flags.Numbers(&s.accepted, "ok", "", "statuses that count as a success with -url, besides 200 to 299")
	flags.DurationVar(&s.timeout, "timeout", 10*time.Second, "with -url, the limit for each request")
	flags.StringVar(&s.ca, "ca", "", "with -url, verify the servers with the CA certificates in this PEM `file`")
	flags.StringVar(&s.cert, "cert", "", "with -url, the PEM `file` of a client certificate")
	flags.StringVar(&s.certKey, "cert-key", "", "the PEM `file` of the private key of -cert")
}

// prepare checks the flags and reads their files.
func (s *service) prepare(flags command.Flags) error {
	if err := cmp.Or(s.prepareTemplates(), s.prepareTLS()); err != nil {
		return err
	}
	hasKey := slices.ContainsFunc(s.templates, (*workload.Template).HasKey)
	switch {
	case !hasKey && (flags.IsSet("key") || flags.IsSet("keys")):
		return errors.New("no request has a key: put {key} into -url, -body or -header, or remove -key and -keys")
	case s.key == "" || strings.ContainsFunc(s.key, unicode.IsControl):
		return errors.New("-key is empty or has a control character: use a text such as series-{n}")
	case !strings.Contains(s.key, "{n}") && (flags.IsSet("keys") || strings.Contains(s.key, "{")):
		return errors.New("-key lacks {n}, so there would be only one key: use a text such as series-{n}")
	case slices.ContainsFunc(s.accepted, func(status int) bool { return status < 200 || status > 599 }):
		return errors.New("-ok has a number that is no HTTP status: use 200 to 599")
	case s.timeout == 0:
		return errors.New("-timeout is 0: use a positive duration")
	}
	// The transport uses no proxy and only HTTP/1.1, so each request in flight has its own direct connection.
	s.transport = &http.Transport{TLSClientConfig: s.tls, MaxIdleConnsPerHost: maxOpenLoopWorkers}
	return nil
}

func (s *service) prepareTemplates() (err error) {
	body := s.body
	if path, ok := strings.CutPrefix(body, "@"); ok {
		if body, err = readFlagFile("body", path); err != nil {
			return err
		}
	}
	var headers []string
	for _, header := range s.headers {
		path, ok := strings.CutPrefix(header, "@")
		if !ok {
			headers = append(headers, header)
			continue
		}
		text, err := readText("header", path)
		if err != nil {
			return err
		}
		headers = append(headers, strings.FieldsFunc(text, func(r rune) bool { return r == '\r' || r == '\n' })...)
	}
	for i, address := range s.urls {
		template, err := workload.NewTemplate(s.method, address, headers, body)
		if err != nil && len(s.urls) > 1 {
			err = fmt.Errorf("request for -url %d: %w", i+1, err)
		}
		if err != nil {
			return err
		}
		s.templates = append(s.templates, template)
	}
	return nil
}

func (s *service) prepareTLS() error {
	s.tls = &tls.Config{MinVersion: tls.VersionTLS12}
	isHTTPS := func(t *workload.Template) bool { return t.Origin().Scheme == "https" }
	if s.ca+s.cert != "" && !slices.ContainsFunc(s.templates, isHTTPS) {
		return errors.New("-ca and -cert apply only to TLS: use a -url with https://")
	}
	if s.ca != "" {
		roots, err := readAuthorities(s.ca)
		if err != nil {
			return err
		}
		s.tls.RootCAs = roots
	}
	if s.cert+s.certKey != "" {
		cert, certErr := readText("cert", s.cert)
		key, keyErr := readText("cert-key", s.certKey)
		certificate, err := tls.X509KeyPair([]byte(cert), []byte(key))
		if err = cmp.Or(certErr, keyErr, err); err != nil {
			return fmt.Errorf("load the client certificate: %w: set -cert and -cert-key to its PEM files", err)
		}
		s.tls.Certificates = []tls.Certificate{certificate}
	}
	return nil
}

// connect opens and closes a connection to the server of a template. It sends no request, so the service receives only
// those that the report counts.
func (s *service) connect(ctx context.Context, template *workload.Template) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	origin := template.Origin()
	dial, port := new(net.Dialer).DialContext, "80"
	if origin.Scheme == "https" {
		dial, port = (&tls.Dialer{Config: s.tls}).DialContext, "443"
	}
	conn, err := dial(ctx, "tcp", net.JoinHostPort(origin.Hostname(), cmp.Or(origin.Port(), port)))
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return fmt.Errorf("connect to %s: %w: name the server's authority with -ca", &origin, err)
	} else if err != nil {
		return fmt.Errorf("connect to %s: %w: check -url, and that the service is running", &origin, err)
	}
	_ = conn.Close() // The connection has no data.
	return nil
}

// keys returns the keys of the template -key, each with equal probability.
func (s *service) keys(count int) workload.Keys {
	return func(op *workload.Op) string {
		return strings.ReplaceAll(s.key, "{n}", strconv.Itoa(op.Rand.IntN(count)))
	}
}

// send sends one request, and reads the whole response. The status is 0 unless that has arrived.
//
// The error goes into the report, so it quotes neither the URL, as that of an http.Client would, nor the response,
// which may repeat the credentials of the request.
func (s *service) send(ctx context.Context, template *workload.Template, key string) (status int, err error) {
	request, err := template.Request(ctx, key)
	if err != nil {
		return 0, err
	}
	response, err := s.transport.RoundTrip(request)
	if err != nil {
		return 0, withoutResponse(err)
	}
	defer func() { _ = response.Body.Close() }()
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		return 0, fmt.Errorf("read the response: %w", withoutResponse(err))
	}
	if response.StatusCode/100 != 2 && !slices.Contains(s.accepted, response.StatusCode) {
		err = fmt.Errorf("status %d", response.StatusCode)
	}
	return response.StatusCode, err
}

// withoutResponse returns err if it is a failure of the connection. Any other may quote a malformed response.
func withoutResponse(err error) error {
	_, isOfNetwork := errors.AsType[net.Error](err) // That includes a timeout.
	_, isOfCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	if isOfNetwork || isOfCertificate || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return err
	}
	return errors.New("no valid HTTP response has arrived")
}
