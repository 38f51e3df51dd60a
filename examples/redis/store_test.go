//go:build redis

package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/store"
)

// manyKeys makes several pages. Redis returns a hash of up to 512 small fields in one.
const manyKeys = 600

// fixture is a backend without a cluster. Its server has the bookmark "first".
type fixture struct {
	*backend
	t      *testing.T
	server *server
}

func newFixture(t *testing.T) *fixture {
	server := startServer(t)
	f := &fixture{newBackend("node", server.Options().Addr), t, server}
	t.Cleanup(func() { _ = f.client.Close() })
	must(t, f.SwapBookmark(t.Context(), "", "first"))
	return f
}

func change(key, data string) []store.Change { return []store.Change{{Key: key, Data: []byte(data)}} }

// fill stores manyKeys in partition 0, and returns them. The values are not valid UTF-8.
func (f *fixture) fill() map[string]string {
	records := map[string]string{}
	for i := range manyKeys {
		key, data := fmt.Sprint(i), fmt.Sprint("=\xff", i)
		must(f.t, f.Apply(f.t.Context(), change(key, data)))
		records[key] = data
	}
	return records
}

func (f *fixture) wantRecords(partition int, want map[string]string) {
	f.t.Helper()
	got, err := f.server.HGetAll(f.t.Context(), fmt.Sprint("node:partition-", partition)).Result()
	must(f.t, err)
	if !maps.Equal(got, want) {
		f.t.Errorf("partition %d has %q, want %q", partition, got, want)
	}
}

func (f *fixture) wantBookmark(want string) {
	f.t.Helper()
	if got, err := f.Bookmark(f.t.Context()); got != want || err != nil {
		f.t.Errorf("got the bookmark %q and the error %v, want %q", got, err, want)
	}
}

func wantRefusal(t *testing.T, code string, err error) {
	t.Helper()
	if !redis.HasErrorPrefix(err, code) {
		t.Errorf("got the error %v, want %s", err, code)
	}
}

func TestBackend_RefusesAServerThatHasLostData(t *testing.T) {
	for name, lose := range map[string]func(*testing.T, *server){
		"empty":   func(t *testing.T, s *server) { s.restart(t) },
		"flushed": func(t *testing.T, s *server) { must(t, s.FlushAll(t.Context()).Err()) },
		"snapshot": func(t *testing.T, s *server) {
			must(t, s.Save(t.Context()).Err())
			s.restart(t)
		},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, f := t.Context(), newFixture(t)
			lose(t, f.server)
			f.wantBookmark("")
			must(t, f.SwapBookmark(ctx, "first", "second")) // The node has not noticed the loss yet.

			_, err := f.read(ctx, 0, "color")
			wantRefusal(t, "LOST", err)
			wantRefusal(t, "LOST", f.Apply(ctx, change("color", "=blue")))
			wantRefusal(t, "LOST", f.Save(ctx, 0, io.Discard))
			wantRefusal(t, "LOST", f.Load(ctx, 0, strings.NewReader("")))

			must(t, f.SwapBookmark(ctx, "", "second"))
			f.wantBookmark("second")
			must(t, f.Apply(ctx, change("color", "=blue")))
		})
	}
}

func TestBackend_TellsWhetherItIsEmptyWithoutABookmark(t *testing.T) {
	ctx, f := t.Context(), newFixture(t)
	wantEmpty := func(want bool) {
		t.Helper()
		if got, err := f.IsEmpty(ctx); got != want || err != nil {
			t.Errorf("got %v and the error %v, want %v", got, err, want)
		}
	}
	wantEmpty(true)
	must(t, f.Apply(ctx, change("color", "=blue")))
	must(t, f.server.Del(ctx, "node:state").Err())
	wantEmpty(false)
	must(t, f.server.FlushAll(ctx).Err())
	wantEmpty(true)
}

func TestBackend_RefusesAServerThatEvicts(t *testing.T) {
	f := newFixture(t)
	must(t, f.server.ConfigSet(t.Context(), "maxmemory-policy", "allkeys-lru").Err())
	_, err := f.Bookmark(t.Context())
	wantRefusal(t, "EVICTS", err)
}

// delayingConn holds back the requests that contain "=old", as a congested network might.
type delayingConn struct {
	net.Conn
	delayed *bytes.Buffer
}

func (c delayingConn) Write(request []byte) (int, error) {
	if bytes.Contains(request, []byte("=old")) {
		return c.delayed.Write(request)
	}
	return c.Conn.Write(request)
}

// delayingHook makes a client use delayingConn.
type delayingHook struct{ delayed bytes.Buffer }

func (h *delayingHook) DialHook(dial redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		return delayingConn{conn, &h.delayed}, err
	}
}

func (*delayingHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (*delayingHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func TestBackend_ALateCallHasNoEffect(t *testing.T) {
	for name, restarts := range map[string]bool{"same process": false, "next process": true} {
		t.Run(name, func(t *testing.T) {
			ctx, f := t.Context(), newFixture(t)
			addr := f.server.Options().Addr
			b, hook := newBackend("node", addr), &delayingHook{}
			b.client.AddHook(hook)
			if err := b.Apply(ctx, change("color", "=old")); err == nil {
				t.Fatal("a call has succeeded that Redis has not received")
			}
			if restarts {
				b = newBackend("node", addr)
			}
			must(t, b.Apply(ctx, change("color", "=new")))
			f.wantLate(hook.delayed.Bytes())
			f.wantRecords(0, map[string]string{"color": "=new"})
		})
	}
}

// breakingHook holds back the next request, and breaks its connection. A client with retries would send it again.
type breakingHook struct {
	delayingHook
	isArmed bool
}

func (h *breakingHook) DialHook(dial redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := dial(ctx, network, addr)
		return &breakingConn{Conn: conn, hook: h}, err
	}
}

type breakingConn struct {
	net.Conn
	hook     *breakingHook
	isBroken bool
}

func (c *breakingConn) Write(request []byte) (int, error) {
	if c.hook.isArmed && bytes.Contains(request, []byte("evalsha")) {
		c.hook.isArmed, c.isBroken = false, true
		return c.hook.delayed.Write(request)
	}
	return c.Conn.Write(request)
}

func (c *breakingConn) Read(reply []byte) (int, error) {
	if c.isBroken {
		return 0, io.EOF
	}
	return c.Conn.Read(reply)
}

func TestBackend_NoCallTakesEffectAfterItsConnectionHasBroken(t *testing.T) {
	ctx := t.Context()
	for name, call := range map[string]func(*backend) error{
		"Apply":        func(b *backend) error { return b.Apply(ctx, change("color", "=old")) },
		"Load":         func(b *backend) error { return b.Load(ctx, 0, strings.NewReader("")) },
		"Drop":         func(b *backend) error { return b.Drop(ctx, 0) },
		"SwapBookmark": func(b *backend) error { return b.SwapBookmark(ctx, "first", "second") },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			b, hook := newBackend("node", f.server.Options().Addr), &breakingHook{isArmed: true}
			b.client.AddHook(hook)
			if call(b) == nil {
				t.Error("the client has repeated the call with the same fence")
			}
			must(t, b.Apply(ctx, change("color", "=new")))
			f.wantLate(hook.delayed.Bytes())
			f.wantRecords(0, map[string]string{"color": "=new"})
			if got, err := b.Bookmark(ctx); got != "first" || err != nil {
				t.Errorf("got the bookmark %q and the error %v, want first", got, err)
			}
		})
	}
}

// wantLate sends a delayed request, which Redis must refuse.
func (f *fixture) wantLate(request []byte) {
	f.t.Helper()
	conn, err := net.Dial("tcp", f.server.Options().Addr)
	must(f.t, err)
	defer conn.Close()
	_, err = conn.Write(append(request, "QUIT\r\n"...))
	must(f.t, err)
	if reply, err := io.ReadAll(conn); !bytes.HasPrefix(reply, []byte("-LATE")) {
		f.t.Errorf("got the reply %q and the error %v, want LATE", reply, err)
	}
}

func TestBackend_LoadReplacesThePartitionOfAFullServer(t *testing.T) {
	ctx, primary, learner := t.Context(), newFixture(t), newFixture(t)
	want := primary.fill()
	must(t, learner.Apply(ctx, []store.Change{
		{Partition: 0, Key: "deleted", Data: []byte("=blue")},
		{Partition: 1, Key: "other", Data: []byte("=red")},
	}))
	for _, f := range []*fixture{primary, learner} {
		f.server.limitMemory(t, 1)
		must(t, f.server.ScriptFlush(ctx).Err())
	}

	var saved bytes.Buffer
	must(t, primary.Save(ctx, 0, &saved))
	must(t, learner.Load(ctx, 0, &saved))
	learner.wantRecords(0, want)
	must(t, learner.Drop(ctx, 0))
	learner.wantRecords(0, nil)
	learner.wantRecords(1, map[string]string{"other": "=red"})
}

func TestBackend_SplitMovesKeysOnce(t *testing.T) {
	f := newFixture(t)
	split := clusterkit.Split{From: 0, Into: 1, Locate: func(key string) int { return int(key[len(key)-1] % 2) }}
	want := []map[string]string{{}, {}}
	for key, data := range f.fill() {
		want[split.Locate(key)][key] = data
	}
	for range 2 {
		must(t, f.Split(t.Context(), split))
		f.wantRecords(0, want[0])
		f.wantRecords(1, want[1])
	}
}
