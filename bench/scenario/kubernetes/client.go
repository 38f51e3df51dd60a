package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"time"
)

// podClient is a cluster.Client that sends each request to a random ready pod. It does not retry,
// and its keys must not need escaping.
type podClient struct {
	names *resolver
	http  *http.Client
}

func newPodClient(names *resolver) podClient {
	dialer := net.Dialer{Timeout: 500 * time.Millisecond}
	transport := &http.Transport{DialContext: dialer.DialContext, MaxIdleConnsPerHost: 16}
	return podClient{names, &http.Client{Timeout: 5 * time.Second, Transport: transport}}
}

func (c podClient) Get(ctx context.Context, key string) (string, error) {
	return c.do(ctx, http.MethodGet, "/"+key, "")
}

func (c podClient) Set(ctx context.Context, key, value string) error {
	_, err := c.do(ctx, http.MethodPut, "/"+key, value)
	return err
}

func (c podClient) Delete(context.Context, string) error { return errors.ErrUnsupported }

func (c podClient) Close() error { return nil }

// do returns the value in the response, or "" if there is none.
func (c podClient) do(ctx context.Context, method, path, body string) (string, error) {
	pods := c.names.lookup("app")
	if len(pods) == 0 {
		return "", errors.New("no pod is ready")
	}
	pod := pods[rand.IntN(len(pods))] //#nosec G404 -- load balancing
	status, content, err := send(ctx, c.http, method, "http://"+net.JoinHostPort(pod.String(), "9080")+path, "", body)
	if err != nil || (status == http.StatusNotFound && method == http.MethodGet) {
		return "", err
	}
	if status != http.StatusOK {
		return "", fmt.Errorf("%s: status %d: %s", path, status, content)
	}
	return string(content), nil
}

// send returns the status and body of the response to a request. The token may be empty.
func send(ctx context.Context, client *http.Client, method, url, token, body string) (int, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	req.Host = "app.example.com" // An ingress controller passes on the name that the client has used.
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	content, err := io.ReadAll(resp.Body)
	return resp.StatusCode, content, err
}
