package server

import (
	"net"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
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
				if _, err := readChunk(&ackingConn{Conn: tricklingConn{far, pause}}, nil); err == nil {
					_ = writeChunk(far, nil) // The sender's result shows a failure.
				}
			})
			err := exchangeSnapshot(near, new(rpc.Pacer), func(paced net.Conn) error {
				return writeChunk(paced, make([]byte, 100<<10))
			})
			if wantError := pause > snapshotTimeout; (err != nil) != wantError {
				t.Errorf("with 1 KiB per %v, the result is %v", pause, err)
			}
		})
	}
}
