package adminclient

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

// A node that closes first may have our TLS alert unread, and so reset the connection. That ends a port forward.
func TestHTTPClient_ClosesItsConnectionBeforeTheNode(t *testing.T) {
	t.Parallel()
	closed := make(chan struct{})
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Close {
			t.Error("the request asks the node to close the connection")
		}
	}))
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateClosed {
			close(closed)
		}
	}
	server.Start()
	defer server.Close()

	client := Client{}.newHTTPClient(nil)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	select {
	case <-closed:
	case <-time.After(time.Minute):
		t.Error("the client keeps the connection")
	}
}
