package systemtest

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// requestUpgrade connects to node 0, and asks it to switch to the protocol "test".
func (c ownerCluster) requestUpgrade(target string) (net.Conn, *bufio.Reader) {
	c.t.Helper()
	conn, err := c.Network(0).DialContext(c.t.Context(), "10.0.0.1:8080")
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = conn.Close() })
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: service\r\nConnection: Upgrade\r\nUpgrade: test\r\n\r\n", target)
	return conn, bufio.NewReader(conn)
}

func TestRoute_FailedUpgradeEndsTheConnection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		waiting := make(chan struct{})
		c := newRouteCluster(t, func(_ *clusterkit.ClusterKit, w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/late" {
				close(waiting)
				<-r.Context().Done()
			}
			w.Header().Set("Connection", "Upgrade")
			w.Header().Set("Upgrade", "test")
			w.WriteHeader(http.StatusSwitchingProtocols)
			if r.URL.Path == "/abandon" {
				w.(http.Flusher).Flush()
			} else if conn, buffered, err := http.NewResponseController(w).Hijack(); err == nil {
				defer conn.Close()
				_, _ = io.CopyN(conn, buffered, 4)
			}
		})
		key := c.keyOn(1)
		wantStatus := func(responses *bufio.Reader, want int) {
			t.Helper()
			if response, err := http.ReadResponse(responses, nil); err != nil || response.StatusCode != want {
				t.Fatalf("got %v and %v, want status %d", response, err, want)
			}
		}
		for path, want := range map[string]string{"/echo": "ping", "/abandon": ""} {
			conn, responses := c.requestUpgrade(path + "?key=" + key)
			wantStatus(responses, http.StatusSwitchingProtocols)
			fmt.Fprint(conn, "ping\r\n")
			if got, err := io.ReadAll(responses); string(got) != want || errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%s: got %q and %v, want %q and a closed connection", path, got, err, want)
			}
		}

		// The owner loses the key before its handler accepts the connection.
		_, responses := c.requestUpgrade("/late?key=" + key)
		<-waiting
		c.move(key, 2)
		wantStatus(responses, http.StatusBadGateway)
	})
}
