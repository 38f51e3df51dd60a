package rpc

import (
	"io"
	"net"
	"testing"
	"testing/synctest"

	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// limitedClient returns a client that has room for the given number of bytes.
func limitedClient(t *testing.T, room int64) *access.Client {
	t.Helper()
	policy := access.NewPolicy(nil, access.Limits{Bytes: room}, access.Limits{})
	c, err := policy.Client(access.Identity{Role: access.DefaultRole})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func mustWrite(t *testing.T, conn net.Conn, data []byte) {
	t.Helper()
	if _, err := conn.Write(data); err != nil {
		t.Fatal(err)
	}
}

func TestServe_ChargesIncompleteRequestsAcrossConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		client := limitedClient(t, 3*fragmentSize)
		requests := make(chan *Request, 1)
		handler := Handler{Client: client, Handle: func(r *Request) { requests <- r }}
		first, firstDone := serveRaw(t, handler)
		second, _ := serveRaw(t, handler)
		sendFragments := func(conn net.Conn, id uint64, count int, wantUsed int64) {
			t.Helper()
			for range count {
				mustWrite(t, conn, frame(kindFragment, id, make([]byte, fragmentSize)))
			}
			synctest.Wait()
			if got := client.Used(access.Bytes); got != wantUsed {
				t.Errorf("the client holds %d bytes, want %d", got, wantUsed)
			}
		}
		sendFragments(first, 1, 2, 2*fragmentSize)
		sendFragments(second, 1, 4, 2*fragmentSize)
		mustWrite(t, second, frame(kindRequest, 1, nil))
		if r := <-requests; r.Dropped == nil || len(r.Payload) > 0 {
			t.Errorf("got %d bytes and %v, want a dropped request", len(r.Payload), r.Dropped)
		}

		sendFragments(second, 2, 1, 3*fragmentSize)
		mustWrite(t, second, frame(kindCancel, 2, nil))
		_ = first.Close()
		<-firstDone
		sendFragments(second, 3, 3, 3*fragmentSize)
		mustWrite(t, second, frame(kindRequest, 3, nil))
		if r := <-requests; r.Dropped != nil || len(r.Payload) != 3*fragmentSize {
			t.Errorf("got %d bytes and %v, want the whole request", len(r.Payload), r.Dropped)
		}
		sendFragments(second, 0, 0, 0)
	})
}

func TestServe_StopsReadingFromClientWithoutRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const room, responseBytes = 1 << 20, 256 << 10
		client := limitedClient(t, room)
		respond := func(r *Request) { r.Respond(make([]byte, responseBytes)) }
		conn, done := serveRaw(t, Handler{Client: client, Handle: respond})
		var requests []byte
		for id := range uint64(40) {
			requests = append(requests, frame(kindRequest, id+1, nil)...)
		}
		mustWrite(t, conn, requests)
		synctest.Wait()
		if got := client.Used(access.Bytes); got < room/2 || got > room+responseBytes {
			t.Errorf("the client holds %d bytes, want about %d", got, room)
		}
		_ = conn.Close()
		<-done
		if got := client.Used(access.Bytes); got != 0 {
			t.Errorf("the client holds %d bytes after the connection has ended", got)
		}
	})
}

func TestServe_AcceptsOnlyFramesThatFitInTheReadBuffer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		requests := make(chan *Request, 1)
		conn, done := serveRaw(t, Handler{Handle: func(r *Request) { requests <- r }})
		mustWrite(t, conn, frame(kindRequest, 1, make([]byte, batchSize)))
		<-requests
		mustWrite(t, conn, header{kind: kindRequest, id: 2}.append(nil, batchSize+1))
		expect(t, <-done, ErrProtocol)
	})
}

func TestServe_ChargesAResponseUntilItsLastByteIsSent(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const responseBytes = 1 << 20
		client := limitedClient(t, access.MinBytes)
		requests := make(chan *Request, 1)
		conn, _ := serveRaw(t, Handler{Client: client, Handle: func(r *Request) { requests <- r }})
		mustWrite(t, conn, frame(kindRequest, 1, []byte("payload")))
		request := <-requests
		request.Respond(make([]byte, responseBytes))
		_, err := io.CopyN(io.Discard, conn, responseBytes/2)
		expect(t, err, nil)
		synctest.Wait()
		if got := client.Used(access.Bytes); got < responseBytes {
			t.Errorf("the client holds %d bytes, want at least %d", got, responseBytes)
		}
		if request.Payload != nil {
			t.Error("the unsent response keeps the payload of its request")
		}
	})
}
