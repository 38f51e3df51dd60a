package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"time"
)

// requestTimeout limits Node.Get.
const requestTimeout = 2 * time.Second

// StatusError is an HTTP response whose status is not 200.
type StatusError struct {
	URL    string
	Status int
	Body   []byte
}

func (e *StatusError) Error() string {
	return fmt.Sprintf("%s: status %d: %.300s", e.URL, e.Status, bytes.TrimSpace(e.Body))
}

// Text is the body of a request that Node.Do sends as it is.
type Text string

// URL returns the URL of a path on one of the node's ports.
func (n *Node) URL(port Port, path string) string { return n.scheme + "://" + n.Addr(port) + path }

// Token returns the cluster's AUTH_TOKEN, or else the operator token that the node has written.
func (n *Node) Token() string {
	if n.token != "" {
		return n.token
	}
	token, _ := os.ReadFile(n.DataPath("operator-token")) // the file is missing before the first start
	return strings.TrimSpace(string(token))
}

// Get fetches a JSON document from the node's HTTP API, with a timeout of 2 s.
func (n *Node) Get(ctx context.Context, path string, response any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return n.Do(ctx, http.MethodGet, HTTP, path, nil, response)
}

// Do sends one request, with the node's token if the port is HTTP. It encodes body as JSON unless
// body is nil or a Text. It decodes the result into response, which may be nil, or a *[]byte for the raw body.
// A status other than 200 yields a *StatusError.
func (n *Node) Do(ctx context.Context, method string, port Port, path string, body, response any) error {
	_, err := n.do(ctx, method, port, path, http.Header{}, body, response)
	return err
}

func (n *Node) do(
	ctx context.Context, method string, port Port, path string, header http.Header, body, response any,
) (http.Header, error) {
	var encoded bytes.Buffer
	if text, ok := body.(Text); ok {
		encoded.WriteString(string(text))
	} else if body != nil {
		header.Set("Content-Type", "application/json")
		if err := json.NewEncoder(&encoded).Encode(body); err != nil {
			return nil, err
		}
	}
	if port == HTTP {
		if token := n.Token(); token != "" {
			header.Set("Authorization", "Bearer "+token)
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, n.URL(port, path), &encoded)
	if err != nil {
		return nil, err
	}
	req.Header = header
	resp, err := n.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	content, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		return nil, &StatusError{URL: req.URL.String(), Status: resp.StatusCode, Body: content}
	}
	switch response := response.(type) {
	case nil:
	case *[]byte:
		*response = content
	default:
		err = json.Unmarshal(content, response)
	}
	return resp.Header, err
}
