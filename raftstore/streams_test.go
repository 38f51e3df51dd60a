package raftstore

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/timelimit"
)

// TestACallAfterARest: a stream ends some time after its last answer, and nobody notices
// that it had ended meanwhile.
func TestACallAfterARest(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 3, tuning{})
		var callers []*member
		for _, m := range c.members {
			if m != c.leader() {
				callers = append(callers, m)
			}
		}
		from, to := callers[0].store, callers[1].store
		open := func() int {
			from.trans.mu.Lock()
			defer from.trans.mu.Unlock()
			return len(from.trans.idle)
		}
		time.Sleep(2 * idleTimeout)
		calm := open()
		for range 3 {
			req := from.preVote()
			var resp raft.RequestPreVoteResponse
			if err := from.trans.RequestPreVote(to.id, raft.ServerAddress(to.c.Address), req, &resp); err != nil {
				t.Fatal(err)
			}
			time.Sleep(idleTimeout - time.Millisecond)
			if n := open(); n != calm+1 {
				t.Errorf("%d streams are kept, and %d when nothing is asked", n, calm)
			}
			time.Sleep(2 * time.Millisecond)
			if n := open(); n != calm {
				t.Errorf("%d streams are kept after a rest, and %d before", n, calm)
			}
		}
	})
}

// TestARequestComesInWithinItsTime: one byte at a time holds nobody up, and whoever keeps
// twice the least rate is never cut off, however much he sends.
func TestARequestComesInWithinItsTime(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		for _, c := range []struct {
			name        string
			piece       int
			every, held time.Duration
		}{
			{"a byte at a time", 1, time.Second, readLimit + time.Second},
			{"a slow network", 2 * timelimit.LeastRate, time.Second, 0},
		} {
			near, far := net.Pipe()
			in, began := &inbound{Conn: near}, time.Now()
			ended := make(chan error, 1)
			go func() {
				_, err := io.Copy(io.Discard, in)
				_ = near.Close()
				ended <- err
			}()
			piece := make([]byte, c.piece)
			for err := error(nil); err == nil && time.Since(began) < 10*time.Minute; time.Sleep(c.every) {
				_, err = far.Write(piece)
			}
			if c.held == 0 {
				_ = far.Close()
			}
			if err := <-ended; (err == nil) != (c.held == 0) || c.held != 0 && time.Since(began) > c.held+2*c.every {
				t.Errorf("%s: held for %v, %v", c.name, time.Since(began), err)
			}
			_ = far.Close()
		}
	})
}

// TestRequestsAreBounded by what nodes send, of which a snapshot is the most.
func TestRequestsAreBounded(t *testing.T) {
	t.Parallel()
	for kind, most := range map[byte]int{callAppend: maxRequest, callVote: maxRequest, callSnapshot: maxSnapshot} {
		near, far := net.Pipe()
		in := &inbound{Conn: near}
		go func() {
			_, _ = far.Write([]byte{kind})
			_, _ = far.Write([]byte{kind})
		}()
		b := make([]byte, 1)
		if _, err := in.Read(b); err != nil || in.left != most-1 {
			t.Errorf("kind %d: %d bytes are left, %v", kind, in.left, err)
		}
		in.left = 0
		if _, err := in.Read(b); err == nil {
			t.Errorf("kind %d: one byte more is taken", kind)
		}
		_, _ = near.Close(), far.Close()
	}
}

// TestWhoServesAStreamIsWaitedFor: who answers others has ended when Close has returned.
func TestWhoServesAStreamIsWaitedFor(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCluster(t, 1, tuning{})
		m := c.members[0]
		hello, err := preamble(m.id.UUID(), "")
		if err != nil {
			t.Fatal(err)
		}
		conn, err := c.net.listen("client:1").Dial(t.Context(), m.addr)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write(hello); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		trans := m.store.trans
		m.end()
		trans.served.Wait()
		if _, err := conn.Read(make([]byte, 1)); err == nil {
			t.Error("a stream is open still")
		}
	})
}
