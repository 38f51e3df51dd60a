package quorum

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
)

func TestDo_NeedsAQuorum(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	go wire.Serve(listener, func(context.Context, wire.Request) (wire.Response, error) { return wire.Response{}, nil })
	pool := wire.NewPool(t.Context(), func(_ context.Context, node, _ string) (net.Conn, error) {
		if strings.HasPrefix(node, "down") {
			return nil, net.ErrClosed
		}
		return net.Dial("tcp", listener.Addr().String())
	})
	for _, test := range []struct {
		inSync, learners string
		reads, writes    bool
	}{
		{"a b down", "", true, true},
		{"a b down", "c", true, true},
		{"a b c", "down", true, false},
		{"a down", "b", false, false},
		{"a b c down1 down2", "", false, false},
		{"a", "b", true, true},
		{"a", "", true, false},
	} {
		nodes := Nodes{strings.Fields(test.inSync), strings.Fields(test.learners)}
		for op, want := range map[wire.Op]bool{wire.Get: test.reads, wire.Put: test.writes} {
			if _, err := nodes.Do(t.Context(), pool, &wire.Request{Op: op}); (err == nil) != want {
				t.Errorf("%+v, operation %d: got %v", test, op, err)
			}
		}
	}
}
