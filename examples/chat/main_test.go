package main

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

type cluster = clustertest.Cluster[http.Handler]

// user is a WebSocket client in the room "lobby".
type user struct {
	t    *testing.T
	ctx  context.Context
	conn *websocket.Conn
}

func connect(t *testing.T, c *cluster, node int) user {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	url, client := "http://"+clustertest.Serve(c.Node(node), c.App(node)), c.HTTPClient()
	conn, _, err := websocket.Dial(ctx, url+"/rooms/lobby", &websocket.DialOptions{HTTPClient: client})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.CloseNow() })
	return user{t, ctx, conn}
}

func (u user) say(message string) {
	u.t.Helper()
	if err := u.conn.Write(u.ctx, websocket.MessageText, []byte(message)); err != nil {
		u.t.Fatal(err)
	}
}

func (u user) expect(messages ...string) {
	u.t.Helper()
	for _, want := range messages {
		if _, got, err := u.conn.Read(u.ctx); string(got) != want {
			u.t.Fatalf("received %q, want %q: %v", got, want, err)
		}
	}
}

func (u user) expectDisconnect() {
	u.t.Helper()
	if _, _, err := u.conn.Read(u.ctx); err == nil || u.ctx.Err() != nil {
		u.t.Fatalf("the connection stayed open: %v", err)
	}
}

func TestChat_SurvivesTheLossOfTheOwner(t *testing.T) {
	for name, lose := range map[string]func(*cluster, ...int){
		"kill":      (*cluster).Kill,
		"partition": (*cluster).Partition,
		"stop":      func(c *cluster, nodes ...int) { _ = c.Node(nodes[0]).Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := clustertest.NewCluster(t, 3, newHandler)
				partition, err := c.Node(0).GetPartition("lobby")
				if err != nil {
					t.Fatal(err)
				}
				var owner int
				if _, err := fmt.Sscanf(partition.Primary, "node-%d", &owner); err != nil {
					t.Fatal(err)
				}
				first, second := (owner+1)%3, (owner+2)%3

				ann, bob := connect(t, c, first), connect(t, c, owner)
				ann.say("hello")
				ann.expect("hello")
				bob.expect("hello")

				lose(c, owner)
				ann.expectDisconnect()
				bob.expectDisconnect()

				ann, bob = connect(t, c, first), connect(t, c, second)
				bob.say("still here")
				ann.expect("hello", "still here")
				bob.expect("hello", "still here")
			})
		})
	}
}
