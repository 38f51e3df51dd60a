package interop

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/workload"
)

type socketCluster = *clustertest.Cluster[http.Handler]

// routeSockets returns a route whose WebSockets send the ID of their node, and then stay open.
func routeSockets(ck *clusterkit.ClusterKit) http.Handler {
	greet := func(w http.ResponseWriter, r *http.Request) {
		if conn, err := websocket.Accept(w, r, nil); err == nil {
			defer conn.CloseNow()
			_ = conn.Write(r.Context(), websocket.MessageText, []byte(ck.GetMyNodeID()))
			_, _, _ = conn.Read(r.Context())
		}
	}
	return workload.Route(ck, "sockets", func(*http.Request) string { return "lobby" }, http.HandlerFunc(greet))
}

func dialOwner(ctx context.Context, t *testing.T, c socketCluster, entry int) (conn *websocket.Conn, ownerID string) {
	t.Helper()
	url := "http://" + clustertest.Serve(c.Node(entry), c.App(entry))
	conn, _, err := websocket.Dial(ctx, url, &websocket.DialOptions{HTTPClient: c.HTTPClient()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.CloseNow() })
	_, greeting, err := conn.Read(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return conn, string(greeting)
}

func TestWebSocket_ClientsMeetAgainAfterTheLossOfTheOwner(t *testing.T) {
	for name, lose := range map[string]func(socketCluster, ...int){
		"kill":      socketCluster.Kill,
		"partition": socketCluster.Partition,
		"stop":      func(c socketCluster, nodes ...int) { _ = c.Stop(nodes...) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.NewCluster(t, 3, routeSockets)
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				owner := ownerOf(t, c, "lobby")
				direct, _ := dialOwner(ctx, t, c, owner)
				forwarded, oldOwner := dialOwner(ctx, t, c, (owner+1)%3)

				lose(c, owner)
				for _, conn := range []*websocket.Conn{direct, forwarded} {
					if _, _, err := conn.Read(ctx); err == nil || ctx.Err() != nil {
						t.Fatalf("a connection stayed open: %v", err)
					}
				}
				_, first := dialOwner(ctx, t, c, (owner+1)%3)
				_, second := dialOwner(ctx, t, c, (owner+2)%3)
				if first != second || first == oldOwner {
					t.Errorf("the clients reached %s and %s, want one successor of %s", first, second, oldOwner)
				}
			})
		})
	}
}
