package mesh

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/bubble"
	"github.com/skshohagmiah/clusterkit/replica/internal/lab"
)

// TestAnswerFindsNoWay: a call ends when the node that has served it cannot dial the caller.
func TestAnswerFindsNoWay(t *testing.T) {
	lab.Run(t, 2, true, func(ck *clusterkit.ClusterKit) *Mesh {
		return New(Config{
			Kit: ck, Name: "echo", Serve: func(b []byte, answer func([]byte)) { answer(b) }, Lost: func(string) {},
		})
	}, func(l *lab.Lab[*Mesh]) {
		ctx, cancel := context.WithTimeout(l.T.Context(), time.Minute)
		deaf, other := l.Running()[1].App, l.Running()[2].App
		if err := other.Listen(); err != nil {
			l.T.Fatal(err)
		}
		var running sync.WaitGroup
		running.Go(func() { other.Run(ctx) })
		if _, err := deaf.Call(ctx, "node-2", 0, []byte("hello")); !errors.Is(err, ErrBroken) {
			l.T.Errorf("%v, want ErrBroken", err)
		}
		cancel()
		deaf.cancel()
		running.Wait()
	})
}

// TestAnswerFindsNoRoom: a call ends when too much waits for its answer to be sent.
func TestAnswerFindsNoRoom(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := New(Config{Serve: func(b []byte, answer func([]byte)) { answer(b) }})
		m.cancel() // its links say nothing by themselves
		caller, server, answer := m.link("caller"), m.link("server"), make(chan []byte, 1)
		caller.ask(call{answer: answer}, []byte("hello"))
		server.out = make([]byte, maxWaiting+1, maxWaiting+64)
		_ = m.read(server, bytes.NewReader(caller.out))
		_ = m.read(caller, bytes.NewReader(server.out[maxWaiting+1:]))
		if len(answer) == 0 || <-answer != nil {
			t.Error("the call is not told that its answer was dropped")
		}
	})
}

// TestTopicsPassCalls: what a follower confirms does not wait for all the large calls of its node.
func TestTopicsPassCalls(t *testing.T) {
	asked := false
	m := New(Config{Gather: func(_ string, _ int, b []byte) ([]byte, bool) { asked = true; return b, false }})
	m.cancel() // its links say nothing by themselves
	l := m.link("primary")
	for range 3 {
		l.ask(call{}, make([]byte, enough/2))
	}
	m.Tell("primary", 0, 0)
	all := len(l.out)
	if first := len(l.next(nil)); !asked || first == all || first+len(l.next(nil)) != all {
		t.Errorf("%d of %d bytes go first; the topic was asked: %v", first, all, asked)
	}
}
