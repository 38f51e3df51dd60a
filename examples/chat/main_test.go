package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/clustertest"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
	"github.com/skshohagmiah/clusterkit/replica"
)

// cluster runs the chat. The App of a node is its URL.
type cluster struct {
	*clustertest.Cluster[string]
	t *testing.T
}

func withCluster(t *testing.T, nodes int, test func(*testing.T, cluster)) {
	bubble.Test(t, func(t *testing.T) {
		test(t, cluster{clustertest.NewCluster(t, nodes, func(ck *clusterkit.ClusterKit) string {
			return "http://" + clustertest.Serve(ck, newHandler(ck))
		}), t})
	})
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// owner returns the primary of the room "lobby", as a node sees it.
func (c cluster) owner(node int) (owner int) {
	partition, err := c.Node(node).GetPartition("lobby")
	check(c.t, err)
	_, err = fmt.Sscanf(partition.Primary, "node-%d", &owner)
	check(c.t, err)
	return owner
}

// user is a WebSocket client.
type user struct {
	t    *testing.T
	ctx  context.Context
	conn *websocket.Conn
	last int // the number of the last message that it has received
}

func (c cluster) connect(node int, path string) *user {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), 3*time.Minute)
	c.t.Cleanup(cancel)
	conn, _, err := websocket.Dial(ctx, c.App(node)+"/rooms/"+path, &websocket.DialOptions{HTTPClient: c.HTTPClient()})
	check(c.t, err)
	c.t.Cleanup(func() { _ = conn.CloseNow() })
	return &user{t: c.t, ctx: ctx, conn: conn}
}

func (c cluster) reconnect(u *user, node int) {
	c.t.Helper()
	u.conn = c.connect(node, fmt.Sprint("lobby?after=", u.last)).conn
}

func (u *user) say(messages ...string) {
	u.t.Helper()
	for _, message := range messages {
		if err := u.conn.Write(u.ctx, websocket.MessageText, []byte(message)); err != nil {
			u.t.Error(err)
			return
		}
	}
}

// keepTalking says something every 20 ms. The returned function ends that, and returns what the user has said.
func (u *user) keepTalking(name string) (stop func() []string) {
	ctx, cancel := context.WithCancel(u.ctx)
	var said []string
	var talker sync.WaitGroup
	talker.Go(func() {
		for ctx.Err() == nil && !u.t.Failed() {
			said = append(said, fmt.Sprint(name, len(said)))
			u.say(said[len(said)-1])
			time.Sleep(20 * time.Millisecond)
		}
	})
	u.t.Cleanup(talker.Wait)
	return func() []string {
		cancel()
		talker.Wait()
		return said
	}
}

// hear returns the next messages, whose numbers must be consecutive.
func (u *user) hear(count int) (messages []string) {
	u.t.Helper()
	for range count {
		u.last++
		_, frame, err := u.conn.Read(u.ctx)
		message, ok := strings.CutPrefix(string(frame), fmt.Sprint(u.last, " "))
		if !ok {
			u.t.Fatalf("received %.20q, want message %d: %v", frame, u.last, err)
		}
		messages = append(messages, message)
	}
	return messages
}

func (u *user) expect(messages ...string) {
	u.t.Helper()
	for _, want := range messages {
		if got := u.hear(1)[0]; got != want {
			u.t.Fatalf("message %d is %.20q, want %.20q", u.last, got, want)
		}
	}
}

func (u *user) expectDisconnect() websocket.StatusCode {
	u.t.Helper()
	_, _, err := u.conn.Read(u.ctx)
	if err == nil || u.ctx.Err() != nil {
		u.t.Fatalf("the connection stayed open: %v", err)
	}
	return websocket.CloseStatus(err)
}

func numbered(prefix string, count int) (messages []string) {
	for i := range count {
		messages = append(messages, fmt.Sprint(prefix, i))
	}
	return messages
}

// checkSender checks that the messages with a prefix are those that their sender has said, in the same order.
func checkSender(t *testing.T, heard []string, prefix string, said []string) {
	t.Helper()
	got := slices.DeleteFunc(slices.Clone(heard), func(m string) bool { return !strings.HasPrefix(m, prefix) })
	if !slices.Equal(got, said) {
		t.Errorf("heard %q, want %q", got, said)
	}
}

var losses = map[string]func(c cluster, node int){
	"kill": func(c cluster, node int) { c.Kill(node) },
	"cut":  func(c cluster, node int) { c.Partition(node) },
	"stop": func(c cluster, node int) { check(c.t, c.Stop(node)) },
}

// talkThrough lets two users talk while an event takes the room from its owner. Neither reconnects.
func talkThrough(t *testing.T, event func(c cluster, owner int)) {
	withCluster(t, 3, func(t *testing.T, c cluster) {
		owner := c.owner(0)
		first, second := (owner+1)%3, (owner+2)%3
		ann, bob := c.connect(first, "lobby"), c.connect(second, "lobby")
		stopAnn, stopBob := ann.keepTalking("ann"), bob.keepTalking("bob")
		heard := ann.hear(pageLength) // The event meets a full page.
		event(c, owner)
		c.WaitHealthy()
		if c.owner(first) == owner {
			t.Fatal("the room has not moved")
		}
		heard = append(heard, ann.hear(pageLength)...)
		annSaid, bobSaid := stopAnn(), stopBob()
		heard = append(heard, ann.hear(len(annSaid)+len(bobSaid)-len(heard))...)
		checkSender(t, heard, "ann", annSaid)
		checkSender(t, heard, "bob", bobSaid)
		bob.expect(heard...)
		ann.say("bye")
		bob.expect("bye")
	})
}

func TestChat_SocketsSurviveTheLossOfTheOwner(t *testing.T) {
	for name, lose := range losses {
		t.Run(name, func(t *testing.T) { talkThrough(t, lose) })
	}
}

func TestChat_SocketsSurviveAMove(t *testing.T) {
	talkThrough(t, func(c cluster, owner int) {
		onOwner := c.connect(owner, "lobby?after=0")
		check(c.t, c.Start(3))
		check(c.t, c.Node(owner).Admin().Drain(c.t.Context(), c.Node(owner).GetMyNodeID(), nil))
		check(c.t, c.Node(owner).Admin().SplitPartitions(c.t.Context(), 12))
		c.WaitHealthy()
		rooms, err := replica.Dial[room](c.Client(), "rooms", replica.Options{})
		check(c.t, err)
		moved, err := rooms.Get(c.t.Context(), roomKey("lobby"))
		check(c.t, err)
		onOwner.hear(moved.count() + 1)
	})
}

func TestChat_ClientResumesAfterTheLossOfEachNode(t *testing.T) {
	for name, lose := range losses {
		t.Run(name, func(t *testing.T) {
			withCluster(t, 3, func(_ *testing.T, c cluster) {
				ann := c.connect(0, "lobby")
				for node := range 3 {
					next := (node + 1) % 3
					bob := c.connect(next, fmt.Sprint("lobby?after=", ann.last))
					bob.last = ann.last
					lose(c, node)
					ann.expectDisconnect()
					missed := numbered(fmt.Sprint(node, "-"), historyLength+25)
					bob.say(missed...)
					bob.expect(missed...)
					c.reconnect(ann, next)
					ann.expect(missed...)
					c.Heal()
					c.Restart(node)
					c.WaitHealthy()
				}
			})
		})
	}
}

func TestChat_BurstArrivesOnceAndInOrder(t *testing.T) {
	withCluster(t, 3, func(t *testing.T, c cluster) {
		const senders, each = 3 * pageLength, 4
		var users []*user
		for i := range senders {
			users = append(users, c.connect(i%3, "lobby"))
		}
		for i, u := range users {
			u.say(numbered(fmt.Sprint(i, "-"), each)...)
		}
		heard := users[0].hear(senders * each)
		for i := range users {
			checkSender(t, heard, fmt.Sprint(i, "-"), numbered(fmt.Sprint(i, "-"), each))
		}
		for _, u := range users[1:] {
			u.expect(heard...)
		}
	})
}

func TestChat_SlowReaderGetsAHistoryLargerThanAValue(t *testing.T) {
	withCluster(t, 3, func(_ *testing.T, c cluster) {
		ann, slow := c.connect(0, "lobby"), c.connect(1, "lobby")
		var messages []string
		for i := range 2 * replica.MaxValueBytes / maxMessageBytes {
			messages = append(messages, fmt.Sprintf("%-*d", maxMessageBytes, i))
			ann.say(messages[i])
			ann.expect(messages[i])
		}
		slow.expect(messages...)

		c.Restart(0, 1, 2)
		c.WaitHealthy()
		c.connect(2, "lobby?after=0").expect(messages...)
		newcomer := c.connect(2, "lobby")
		newcomer.last = len(messages) - historyLength
		newcomer.expect(messages[newcomer.last:]...)
	})
}

func TestChat_DeletedDataClosesTheSocket(t *testing.T) {
	withCluster(t, 1, func(t *testing.T, c cluster) {
		ann, messages := c.connect(0, "lobby"), numbered("", pageLength+1)
		ann.say(messages...)
		ann.expect(messages...)

		archive, err := replica.Dial[[]string](c.Client(), "archive", replica.Options{})
		check(t, err)
		check(t, archive.Delete(t.Context(), pageKey("lobby", 0)))
		c.connect(0, "lobby?after=0").expectDisconnect()

		rooms, err := replica.Dial[room](c.Client(), "rooms", replica.Options{})
		check(t, err)
		check(t, rooms.Delete(t.Context(), roomKey("lobby")))
		ann.expectDisconnect()
	})
}

func TestChat_UnusualInput(t *testing.T) {
	withCluster(t, 1, func(t *testing.T, c cluster) {
		for _, name := range []string{"a", "a}", "}{", "a%7D%2F0", "%FF"} {
			messages := numbered(name, pageLength+1)
			c.connect(0, name).say(messages...)
			c.connect(0, name+"?after=0").expect(messages...)
		}
		for _, path := range []string{"a?after=22", "a?after=-1", "a?after=x", strings.Repeat("a", maxNameBytes+1)} {
			response, err := c.HTTPClient().Get(c.App(0) + "/rooms/" + path)
			check(t, err)
			check(t, response.Body.Close())
			if response.StatusCode != http.StatusBadRequest {
				t.Errorf("%s: status %d, want 400", path, response.StatusCode)
			}
		}
		ann := c.connect(0, "lobby")
		ann.say("", "a\xff")
		ann.expect("", "a?")
		ann.say(strings.Repeat("a", maxMessageBytes+1))
		if status := ann.expectDisconnect(); status != websocket.StatusMessageTooBig {
			t.Errorf("a long message closed the socket with %v, want StatusMessageTooBig", status)
		}
	})
}
