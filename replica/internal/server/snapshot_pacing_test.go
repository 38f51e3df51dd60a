package server

import (
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/replica/internal/replication/lag"
)

// tricklingConn reads at most 1 KiB per pause.
type tricklingConn struct {
	net.Conn
	pause time.Duration
}

func (c tricklingConn) Read(b []byte) (int, error) {
	time.Sleep(c.pause)
	return c.Conn.Read(b[:min(len(b), 1<<10)])
}

func TestSnapshotStream_TimesOutOnlyWithoutProgress(t *testing.T) {
	for _, pause := range []time.Duration{snapshotTimeout / 8, 2 * snapshotTimeout} {
		bubble.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			var receiver sync.WaitGroup
			defer receiver.Wait()
			receiver.Go(func() {
				conn := &ackingConn{Conn: tricklingConn{far, pause}, rest: always(0)}
				if _, err := readChunk(conn, nil); err == nil {
					_ = writeChunk(far, nil) // The sender's result shows a failure.
				}
			})
			err := exchangeSnapshot(near, new(rpc.Pacer), always(0), func(paced net.Conn) error {
				return writeChunk(paced, make([]byte, 100<<10))
			})
			if wantError := pause > snapshotTimeout; (err != nil) != wantError {
				t.Errorf("with 1 KiB per %v, the result is %v", pause, err)
			}
		})
	}
}

func always(rest lag.Rest) func() lag.Rest { return func() lag.Rest { return rest } }

func TestSnapshotStream_RestsAsMuchAsEitherNodeAsksFor(t *testing.T) {
	for _, test := range []struct {
		sender, receiver lag.Rest
		want             time.Duration
	}{
		{0, 0, time.Second}, {8, 0, 2 * time.Second}, {0, 8, 2 * time.Second},
		{8, lag.MaxRest, 4 * time.Second}, {0, 255, 4 * time.Second},
	} {
		bubble.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			var receiver sync.WaitGroup
			defer receiver.Wait()
			receiver.Go(func() {
				conn := &ackingConn{Conn: far, rest: always(test.receiver)}
				if _, err := io.CopyN(io.Discard, conn, 1000); err == nil {
					_ = writeChunk(far, nil) // The sender's result shows a failure.
				}
			})
			started := time.Now()
			err := exchangeSnapshot(near, new(rpc.Pacer), always(test.sender), func(paced net.Conn) (err error) {
				for i := 0; i < 1000 && err == nil; i++ {
					time.Sleep(time.Millisecond) // reading from storage
					_, err = paced.Write([]byte{1})
				}
				return err
			})
			if took := time.Since(started); err != nil || (took-test.want).Abs() > test.want/10 {
				t.Errorf("%+v: the copy took %v, %v", test, took, err)
			}
		})
	}
}
