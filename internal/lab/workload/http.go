package workload

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"mime"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"unicode"
)

// keyPlaceholder stands for the key in a Template.
const keyPlaceholder = "{key}"

var (
	placeholder = regexp.MustCompile(`\{\w+\}`)
	// mistypedKey matches what a user may write for keyPlaceholder. Other braces are ordinary text in a body.
	mistypedKey = regexp.MustCompile(`(?i)\{(key|n)\}`)
	// httpToken matches the name of a method or a header (RFC 9110, section 5.6.2).
	httpToken = regexp.MustCompile("^[\\w!#$%&'*+.^`|~-]+$")
)

// Template makes an HTTP request for each key. It replaces "{key}" in the path, the query, the values of headers and
// the body, and escapes the key as that place requires. It is safe for concurrent use.
type Template struct {
	method     string
	origin     *url.URL // has only a scheme and a host
	url, query string   // url ends before the query, which starts with "?" unless it is empty
	header     http.Header
	body       string
	escapeBody func(string) string
}

// NewTemplate checks the parts of a request. Each header has the form "Name: value". The default method is POST if
// there is a body, and otherwise GET. The default Content-Type is JSON if the body is an object or an array, and
// otherwise plain text. An error never quotes the value of a header or a password.
func NewTemplate(method, address string, headers []string, body string) (*Template, error) {
	t := &Template{method: cmp.Or(method, http.MethodGet), header: make(http.Header), body: body}
	if method == "" && body != "" {
		t.method = http.MethodPost
	}
	if !httpToken.MatchString(t.method) || t.method != strings.ToUpper(t.method) {
		return nil, fmt.Errorf("the method %q is invalid: use one in capitals, such as PUT", method)
	}
	if err := t.parseURL(address); err != nil {
		return nil, err
	}
	for i, header := range headers {
		name, value, ok := strings.Cut(header, ":")
		value = strings.TrimSpace(value)
		if !ok || !httpToken.MatchString(name) || strings.ContainsFunc(value, unicode.IsControl) {
			return nil, fmt.Errorf(`header %d is invalid: use one line of the form "Name: value"`, i+1)
		}
		t.header.Add(name, value)
	}
	if found := mistypedKey.FindString(fmt.Sprint(t.header, body)); found != "" && !t.HasKey() {
		return nil, fmt.Errorf("the request has %s but no %s, so it would never vary: use %[2]s", found, keyPlaceholder)
	}
	if body != "" && t.header.Get("Content-Type") == "" {
		t.header.Set("Content-Type", guessContentType(body))
	}
	t.escapeBody = escaperFor(t.header.Get("Content-Type"))
	return t, nil
}

func (t *Template) parseURL(address string) error {
	for _, found := range placeholder.FindAllString(address, -1) {
		if found != keyPlaceholder {
			return fmt.Errorf("the URL has the unknown placeholder %s: use %s", found, keyPlaceholder)
		}
	}
	if strings.ContainsAny(address, " #") {
		return errors.New("the URL has a space or a #: write them as %20 and %23")
	}
	// Package url would escape the braces, so letters and digits stand in for them.
	standIn := rand.Text()
	u, err := url.Parse(strings.ReplaceAll(address, keyPlaceholder, standIn))
	if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Hostname() == "" {
		return errors.New("the URL is invalid: use the form http://HOST:PORT/path?name={key}, or https://")
	}
	if strings.Contains(u.Host+u.User.String(), standIn) {
		return fmt.Errorf("the URL has %s before its path: use it only in the path or the query", keyPlaceholder)
	}
	t.origin = &url.URL{Scheme: u.Scheme, Host: u.Host}
	whole := strings.ReplaceAll(u.String(), standIn, keyPlaceholder)
	t.url, _, _ = strings.Cut(whole, "?")
	t.query = whole[len(t.url):]
	return nil
}

func guessContentType(body string) string {
	sample := strings.TrimSpace(strings.ReplaceAll(body, keyPlaceholder, "0"))
	if strings.IndexAny(sample, "{[") == 0 && json.Valid([]byte(sample)) {
		return "application/json"
	}
	return "text/plain; charset=utf-8"
}

// escaperFor returns the function that makes a key a literal text in a body of the given type.
func escaperFor(contentType string) func(string) string {
	mediaType, _, _ := mime.ParseMediaType(contentType) // An invalid type is the server's to refuse.
	switch {
	case strings.HasSuffix(mediaType, "json"):
		return func(key string) string {
			quoted, _ := json.Marshal(key) // Every string has an encoding.
			return string(quoted[1 : len(quoted)-1])
		}
	case strings.HasSuffix(mediaType, "xml"):
		return html.EscapeString
	case mediaType == "application/x-www-form-urlencoded":
		return url.QueryEscape
	default:
		return func(key string) string { return key }
	}
}

// Method returns the method of the requests.
func (t *Template) Method() string { return t.method }

// Origin returns the scheme and the host of the requests.
func (t *Template) Origin() url.URL { return *t.origin }

// HasKey reports whether the requests depend on the key.
func (t *Template) HasKey() bool {
	return strings.Contains(fmt.Sprint(t.url, t.query, t.header, t.body), keyPlaceholder)
}

// Request returns the request for a key.
func (t *Template) Request(ctx context.Context, key string) (*http.Request, error) {
	fill := func(text, key string) string { return strings.ReplaceAll(text, keyPlaceholder, key) }
	address := fill(t.url, url.PathEscape(key)) + fill(t.query, url.QueryEscape(key))
	body := strings.NewReader(fill(t.body, t.escapeBody(key)))
	request, err := http.NewRequestWithContext(ctx, t.method, address, body)
	if err != nil {
		return nil, err
	}
	for name, values := range t.header {
		for _, value := range values {
			request.Header.Add(name, fill(value, key))
		}
	}
	if user := request.URL.User; user != nil && request.Header.Get("Authorization") == "" {
		password, _ := user.Password()
		request.SetBasicAuth(user.Username(), password) // An http.Transport would not send them.
	}
	request.Host = cmp.Or(request.Header.Get("Host"), request.Host) // Package http ignores that header.
	return request, nil
}
