// Command chat serves chat rooms over WebSockets. Each room is an object, or virtual actor: a value in a table,
// which a method changes and the room's members watch. A client may connect to any node. Its socket stays open when
// the room moves or another node fails.
//
// It shows replica.Method and Table.Watch, which docs/objects.md explains. To run it:
//
//	go build
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./chat &
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 JOIN_ADDR=127.0.0.1:8080 ./chat &
//	NODE_ID=node-3 DATA_DIR=data/3 HTTP_ADDR=127.0.0.1:8082 APP_ADDR=127.0.0.1:9082 JOIN_ADDR=127.0.0.1:8080 ./chat &
//	websocat ws://127.0.0.1:9081/rooms/lobby           # or another WebSocket client; starts with the last 50 messages
//	websocat 'ws://127.0.0.1:9082/rooms/lobby?after=1' # starts with message 2
//
// Send "hello", and all members receive it with its number: "1 hello". They receive each message once and in order.
// If a socket closes, connect to any node, and pass the last number that you have received as "after".
//
// A message is stored before any member sees it, and is kept forever. If your socket closes before your own message
// comes back, the room may or may not have it, so sending it again can post it twice.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/coder/websocket"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	historyLength   = 50 // A new member starts with this many messages.
	pageLength      = 20 // Every post stores the whole room, so a room holds only this many messages.
	maxMessageBytes = 4 << 10
	maxNameBytes    = 100
	postTimeout     = 10 * time.Second

	errPageFull = replica.Error("the room's page is full: archive it")
)

// room is the object. After 47 messages, it holds the last 7, and the archive has two pages of 20.
type room struct {
	Archived int      // how many messages are in the archive
	Page     []string // the messages after those
}

func (r *room) count() int { return r.Archived + len(r.Page) }

// add is the method. It runs on the room's primary, one call at a time, and returns the number of the message.
func (r *room) add(_ *replica.KeyState, message string) (int, error) {
	if len(r.Page) == pageLength {
		return 0, errPageFull
	}
	r.Page = append(r.Page, message)
	return r.count(), nil
}

// A room and its pages have the same hash tag, so one transaction can change both.
func roomKey(name string) string           { return "{" + name + "}" }
func pageKey(name string, page int) string { return fmt.Sprintf("{%s}/%d", name, page) }

type chat struct {
	ck      *clusterkit.ClusterKit
	rooms   *replica.Table[room]
	archive *replica.Table[[]string]
	add     replica.Call[string, int]
}

func main() {
	options, err := clusterkit.OptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	ck, err := clusterkit.NewClusterKit(options)
	if err != nil {
		log.Fatal(err)
	}
	addr := cmp.Or(os.Getenv("APP_ADDR"), "127.0.0.1:9080")
	server := &http.Server{Addr: addr, Handler: newHandler(ck), ReadHeaderTimeout: 5 * time.Second}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // A second signal ends the process immediately.
	if err := ck.Run(ctx, server); err != nil {
		log.Fatal(err)
	}
}

func newHandler(ck *clusterkit.ClusterKit) http.Handler {
	rooms := replica.New[room](ck, "rooms", replica.Options{})
	mux := http.NewServeMux()
	mux.Handle("GET /rooms/{room}", &chat{
		ck:      ck,
		rooms:   rooms,
		archive: replica.New[[]string](ck, "archive", replica.Options{}),
		add:     replica.Method(rooms, "add", (*room).add),
	})
	return mux
}

// ServeHTTP runs on the node that the client has chosen, wherever the room is.
func (c *chat) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if len(r.PathValue("room")) > maxNameBytes {
		http.Error(w, fmt.Sprintf("the name is too long: use at most %d bytes", maxNameBytes), http.StatusBadRequest)
		return
	}
	name := url.PathEscape(r.PathValue("room")) // A brace would end the hash tag.
	current, err := c.rooms.Get(r.Context(), roomKey(name))
	if err != nil && !errors.Is(err, replica.ErrNotFound) {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	after := max(0, current.count()-historyLength)
	if query := r.URL.Query(); query.Has("after") {
		after, err = strconv.Atoi(query.Get("after"))
		if err != nil || after < 0 || after > current.count() {
			http.Error(w, fmt.Sprintf("after is invalid: use 0 to %d", current.count()), http.StatusBadRequest)
			return
		}
	}
	conn, err := websocket.Accept(w, r, nil)
	if err != nil {
		return // Accept has responded.
	}
	defer conn.CloseNow()
	conn.SetReadLimit(maxMessageBytes)

	// Any error closes the socket. This node may be cut off, so the client should try another.
	ctx, cancel := context.WithCancelCause(r.Context())
	var directions sync.WaitGroup
	directions.Go(func() { cancel(c.receive(ctx, conn, name)) })
	directions.Go(func() { cancel(c.deliver(ctx, conn, name, after)) })
	directions.Wait()
	slog.Info("a member has left", "room", name, "cause", context.Cause(ctx))
}

// deliver sends a member each message whose number is above sent. Watch may skip from a room with 3 messages to one
// with 47, so deliver counts what it has sent. A slow member needs no queue, and delays no other member.
func (c *chat) deliver(ctx context.Context, conn *websocket.Conn, name string, sent int) error {
	for event, err := range c.rooms.Watch(ctx, roomKey(name)) {
		if err != nil {
			return err
		}
		if event.Value.count() < sent {
			return errors.New("an operator has deleted or restored the room")
		}
		for sent < event.Value.count() {
			page := event.Value.Page
			if sent < event.Value.Archived {
				if page, err = c.archive.Get(ctx, pageKey(name, sent/pageLength)); err != nil {
					return err
				}
			}
			for _, message := range page[sent%pageLength:] {
				sent++
				if err := conn.Write(ctx, websocket.MessageText, fmt.Appendf(nil, "%d %s", sent, message)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// receive posts the messages of a member, in order.
func (c *chat) receive(ctx context.Context, conn *websocket.Conn, name string) error {
	for {
		_, message, err := conn.Read(ctx)
		if err != nil {
			return err
		}
		if err := c.post(ctx, name, strings.ToValidUTF8(string(message), "?")); err != nil {
			return err
		}
	}
}

// post adds a message to a room. A method must not call a table, so it is the caller that archives a full page.
func (c *chat) post(ctx context.Context, name, message string) error {
	ctx, cancel := context.WithTimeout(ctx, postTimeout)
	defer cancel()
	for {
		if _, err := c.add(ctx, roomKey(name), message); !errors.Is(err, errPageFull) {
			return err
		}
		if err := c.archivePage(ctx, name); err != nil {
			return err
		}
	}
}

// archivePage moves a full page from the room to the archive, unless another caller was first.
func (c *chat) archivePage(ctx context.Context, name string) error {
	return replica.Transact(ctx, c.ck, name, func(txn *replica.Txn) error {
		r, err := c.rooms.In(txn).Get(roomKey(name))
		if err != nil || len(r.Page) < pageLength {
			return err
		}
		if err := c.archive.In(txn).Set(pageKey(name, r.Archived/pageLength), r.Page); err != nil {
			return err
		}
		r.Archived, r.Page = r.count(), nil
		return c.rooms.In(txn).Set(roomKey(name), r)
	})
}
