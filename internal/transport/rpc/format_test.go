package rpc

import (
	"context"
	"io"
	"net"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/testutil/golden"
)

// The peer supports later versions too, so the test also shows that the two sides agree on version 1.
func TestFrames_MatchTheGoldenFiles(t *testing.T) {
	golden.Constants(t, "testdata/v1-kinds.golden", "conn.go", "kind")
	bubble.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		client := NewClient(near)
		defer client.Close()
		go func() { _ = client.Run(t.Context()) }()
		responses := make(chan string, 1)
		go func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			response, _ := client.Call(ctx, 3, []byte("request"))
			responses <- string(response)
		}()
		read := func(n int) []byte {
			b := make([]byte, n)
			_, err := io.ReadFull(far, b)
			expect(t, err, nil)
			return b
		}
		write := func(b []byte) {
			_, err := far.Write(b)
			expect(t, err, nil)
		}

		sentPreface := read(len(preface))
		write([]byte(magic + "\x01\x09"))
		request := read(headerSize + len("request"))
		response := append(header{kind: kindResponse, id: 1, lane: 3}.append(nil, len("response")), "response"...)
		write(response)
		if got := <-responses; got != "response" {
			t.Errorf("Call returned %q", got)
		}
		heartbeat := read(headerSize)
		golden.Binary(t, "testdata/v1-frames.golden", sentPreface, request, response, heartbeat)
	})
}
