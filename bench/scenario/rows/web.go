package rows

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"math"
	"net/http"
	"strings"

	"github.com/skshohagmiah/clusterkit/internal/lab/cluster"
)

// Web stands for a client in another language. It knows no owners, and so sends each request to a random node. Its
// users parse no JSON, because the speed of the client's parser says nothing about the server.
type Web struct {
	Nodes []*cluster.Node
	// Token, if set, is sent with each request.
	Token string
}

// Request is a request of Web. Its body is JSON.
type Request struct {
	Method     string
	Port       cluster.Port
	Path, Body string
}

var transport = &http.Transport{MaxIdleConnsPerHost: maxCallers, DisableCompression: true}

// Send discards the response, and returns its length.
func (w Web) Send(ctx context.Context, request Request) (length int, err error) {
	err = w.roundTrip(ctx, request, func(body io.Reader) error {
		copied, err := io.Copy(io.Discard, body)
		length = int(copied)
		return err
	})
	return length, err
}

// Fetch replaces the contents of a buffer with the response.
func (w Web) Fetch(ctx context.Context, request Request, response *bytes.Buffer) error {
	response.Reset()
	return w.roundTrip(ctx, request, func(body io.Reader) error {
		_, err := response.ReadFrom(body)
		return err
	})
}

// Stream calls visit for each line of the response.
func (w Web) Stream(ctx context.Context, request Request, visit func(line []byte)) error {
	return w.roundTrip(ctx, request, func(body io.Reader) error {
		lines := bufio.NewScanner(body)
		lines.Buffer(nil, math.MaxInt32)
		for lines.Scan() {
			visit(lines.Bytes())
		}
		return lines.Err()
	})
}

// roundTrip passes the body of a successful response to read.
func (w Web) roundTrip(ctx context.Context, r Request, read func(io.Reader) error) error {
	node := w.Nodes[randomBelow(len(w.Nodes))]
	request, err := http.NewRequestWithContext(ctx, r.Method, node.URL(r.Port, r.Path), strings.NewReader(r.Body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if w.Token != "" {
		request.Header.Set("Authorization", "Bearer "+w.Token)
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusNoContent {
		body, _ := io.ReadAll(response.Body) // The status is the error.
		return &cluster.StatusError{URL: request.URL.Path, Status: response.StatusCode, Body: body}
	}
	return read(response.Body)
}
