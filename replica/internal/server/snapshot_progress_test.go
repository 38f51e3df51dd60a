package server

import (
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// tricklingConn reads one byte per pause.
type tricklingConn struct {
	net.Conn
	pause time.Duration
}

func (c tricklingConn) Read(b []byte) (int, error) {
	time.Sleep(c.pause)
	return c.Conn.Read(b[:1])
}

func TestSnapshotStream_TimesOutOnlyWithoutProgress(t *testing.T) {
	for _, pause := range []time.Duration{snapshotTimeout / 2, 2 * snapshotTimeout} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			var receiver sync.WaitGroup
			defer receiver.Wait()
			receiver.Go(func() {
				if _, err := readChunk(newProgressConn(tricklingConn{far, pause}), nil); err == nil {
					_ = writeChunk(far, nil) // The sender's result shows a failure.
				}
			})
			err := exchangeSnapshot(near, func() error { return writeChunk(near, make([]byte, 100)) })
			if wantError := pause > snapshotTimeout; (err != nil) != wantError {
				t.Errorf("with one byte per %v, the result is %v", pause, err)
			}
		})
	}
}
