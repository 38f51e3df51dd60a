package streams

import (
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
	"github.com/skshohagmiah/clusterkit/internal/version"
)

// sampleHandshake opens a stream of the protocol "x" from node "a" to node "b".
const sampleHandshake = "\x01x\x01a\x01b\x01"

// openWithResponse runs Open against an acceptor that sends response. It returns what the dialer has sent.
func openWithResponse(t *testing.T, response string) (sent []byte, _ error) {
	near, far := net.Pipe()
	result := make(chan error, 1)
	go func() {
		_, err := Open(t.Context(), near, "x", "a", "b")
		result <- errors.Join(err, near.Close())
	}()
	sent = make([]byte, 100)
	n, _ := far.Read(sent)
	_, _ = io.WriteString(far, response) // Open reports a failure.
	return sent[:n], <-result
}

func TestHandshake_MatchesTheGoldenFiles(t *testing.T) {
	golden.Constants(t, "testdata/v1-constants.golden", "streams.go", "status", "Path", "Upgrade", "ClusterHeader")
	bubble.Test(t, func(t *testing.T) {
		sent, err := openWithResponse(t, "\x01")
		if err != nil || string(sent) != sampleHandshake {
			t.Errorf("Open sent %q and returned %v", sent, err)
		}
		mux := startMux(t)
		messages := [][]byte{sent}
		// The mux has no listener, which is its reason for refusing the supported version.
		for _, handshake := range []string{sampleHandshake, strings.TrimSuffix(sampleHandshake, "\x01") + "\x02"} {
			conn, err := mux.host.DialContext(t.Context(), "10.0.0.1:1")
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.WriteString(conn, handshake) // A failure leaves the response empty.
			response, _ := io.ReadAll(conn)
			_ = conn.Close()
			messages = append(messages, response)
		}
		golden.Binary(t, "testdata/v1-handshake.golden", messages...)
	})
}

func TestOpen_ReportsBothVersions(t *testing.T) {
	const want = "version 2 to 3 of the stream handshake, but ClusterKit " + version.Release +
		" supports 1; upgrade this"
	_, err := openWithResponse(t, "\x07\x02\x03")
	if !errors.Is(err, version.ErrIncompatible) || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want ErrIncompatible with %q", err, want)
	}
}
