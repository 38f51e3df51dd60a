// Command chat serves chat rooms over WebSockets. A client may connect to any node. Route brings all
// members of a room to the node that owns it, so a broadcast is a loop over a local map.
//
// It shows ClusterKit.Route with WebSockets. To run it:
//
//	go build
//	NODE_ID=node-1 DATA_DIR=data/1 HTTP_ADDR=127.0.0.1:8080 ./chat &
//	NODE_ID=node-2 DATA_DIR=data/2 HTTP_ADDR=127.0.0.1:8081 APP_ADDR=127.0.0.1:9081 JOIN_ADDR=127.0.0.1:8080 ./chat &
//	NODE_ID=node-3 DATA_DIR=data/3 HTTP_ADDR=127.0.0.1:8082 APP_ADDR=127.0.0.1:9082 JOIN_ADDR=127.0.0.1:8080 ./chat &
//	websocat ws://127.0.0.1:9081/rooms/lobby # or any other WebSocket client
//
// If the room moves or its node dies, the connections close. A client that reconnects first receives
// the last 50 messages, which a table keeps. A message is stored before any member sees it.
package main

import (
	"cmp"
	"context"
	"errors"
	"hash/crc32"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/coder/websocket"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/replica"
)

const (
	historyLength   = 50
	maxMessageBytes = 4 << 10
)

// member is one connection to a room.
type member struct {
	room       string
	outbox     chan string
	disconnect context.CancelFunc
}

// hub holds the members of some rooms. Its lock makes all members see the order of the history.
type hub struct {
	history *replica.Table[[]string]
	mu      sync.Mutex
	members map[*member]bool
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

func roomOf(r *http.Request) string { return r.PathValue("room") }

func newHandler(ck *clusterkit.ClusterKit) http.Handler {
	history := replica.New[[]string](ck, "history", replica.Options{})
	const hubCount = 256 // Rooms in different hubs do not wait for each other.
	var hubs [hubCount]*hub
	for i := range hubs {
		hubs[i] = &hub{history: history, members: make(map[*member]bool)}
	}
	rooms := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		hubs[crc32.ChecksumIEEE([]byte(roomOf(r)))%hubCount].serve(w, r)
	})
	mux := http.NewServeMux()
	mux.Handle("GET /rooms/{room}", ck.Route("rooms", roomOf, rooms, clusterkit.WithHashTags()))
	return mux
}

// serve runs on the room's owner. The request's context ends before another node owns the room.
func (h *hub) serve(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	m := &member{room: roomOf(r), outbox: make(chan string, 2*historyLength), disconnect: cancel}
	if err := h.join(ctx, m); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer h.leave(m)
	conn, err := websocket.Accept(w, r, nil)
	if err != nil {
		return // Accept has responded.
	}
	defer conn.CloseNow()
	conn.SetReadLimit(maxMessageBytes)

	var reader sync.WaitGroup
	defer reader.Wait()
	reader.Go(func() {
		defer cancel()
		for {
			_, message, err := conn.Read(ctx)
			if err != nil || h.post(ctx, m.room, strings.ToValidUTF8(string(message), "?")) != nil {
				return
			}
		}
	})
	for ctx.Err() == nil {
		select {
		case message := <-m.outbox:
			if conn.Write(ctx, websocket.MessageText, []byte(message)) != nil {
				cancel()
			}
		case <-ctx.Done():
		}
	}
}

// join adds a member, and queues the room's history for it.
func (h *hub) join(ctx context.Context, m *member) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	messages, err := h.history.Get(ctx, m.room)
	if err != nil && !errors.Is(err, replica.ErrNotFound) {
		return err
	}
	for _, message := range messages {
		m.outbox <- message
	}
	h.members[m] = true
	return nil
}

func (h *hub) leave(m *member) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.members, m)
}

// post stores a message, and then queues it for the room's members.
func (h *hub) post(ctx context.Context, room, message string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	ctx = context.WithoutCancel(ctx) // The sender may leave now. The table has its own timeout.
	_, err := h.history.Update(ctx, room, func(messages *[]string, _ *replica.KeyState) error {
		all := append(*messages, message)
		*messages = all[max(0, len(all)-historyLength):]
		return nil
	})
	for m := range h.members {
		switch {
		case m.room != room:
		case err != nil || len(m.outbox) == cap(m.outbox):
			m.disconnect() // The member would miss a message, so it must read the history again.
		default:
			m.outbox <- message
		}
	}
	return err
}
