package matrix

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/skshohagmiah/clusterkit/clustertest"
)

const (
	// balancerLag is how long after SIGTERM a node still gets new connections.
	balancerLag = time.Second
	// transitTime is how long a request is on its way to the node. Its client cannot take it back during that time.
	transitTime = 200 * time.Millisecond
)

// keptAliveClients restarts the nodes in turn behind a balancer that moves only new connections, like a Kubernetes
// Service. Each node has a client that keeps its connection, and does not repeat a POST.
func keptAliveClients(w *world) {
	w.deployWithdraw()
	for _, i := range w.cluster.Running() {
		own, other := w.serveCalls(i), w.serveCalls(except(w.cluster.Running(), i)[0])
		client := new(keptAliveClient)
		client.target.Store(&own)
		ctx, cancel := context.WithCancel(w.t.Context())
		result := make(chan error, 1)
		go func() { result <- client.run(ctx, w) }()
		w.pass(2 * time.Second)
		w.expect(client.connections.Load() == 1, "the client keeps its connection")

		awaitStop := w.terminate(i)
		w.pass(balancerLag)
		client.target.Store(&other)
		awaitStop()
		w.pass(2 * transitTime)
		cancel()
		w.must("a request of a kept-alive client", <-result)
		w.expect(client.connections.Load() > 1, "the client has reconnected")
		w.start(i)
		w.awaitReady(i)
	}
}

// serveCalls starts a server on a node that makes one call for each request, and returns its address.
func (w *world) serveCalls(node int) (addr string) {
	e := w.load.entryOf(node)
	e.ctx = w.t.Context() // Unlike the calls of the load, these continue while the node stops.
	return clustertest.Serve(e.node, http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
		if err := w.load.call(e, w.load.newKey()); err != nil {
			http.Error(response, err.Error(), http.StatusInternalServerError)
		}
	}))
}

// keptAliveClient sends one request after the other, and reconnects only when a response tells it to.
type keptAliveClient struct {
	// target is where the balancer sends new connections.
	target      atomic.Pointer[string]
	connections atomic.Int64
}

// run returns when ctx is done, or at the first failure.
func (c *keptAliveClient) run(ctx context.Context, w *world) (err error) {
	for err == nil && ctx.Err() == nil {
		err = c.useConnection(ctx, w)
	}
	return err
}

func (c *keptAliveClient) useConnection(ctx context.Context, w *world) error {
	conn, err := w.cluster.Dial(context.WithoutCancel(ctx), *c.target.Load())
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	c.connections.Add(1)
	reader := bufio.NewReader(conn)
	for isOpen := true; isOpen && ctx.Err() == nil; {
		time.Sleep(transitTime)
		_, sendErr := io.WriteString(conn, "POST / HTTP/1.1\r\nHost: app\r\n\r\n")
		response, err := http.ReadResponse(reader, nil)
		if err != nil {
			return fmt.Errorf("no response: %w", errors.Join(sendErr, err))
		}
		body, err := io.ReadAll(response.Body)
		if err := errors.Join(err, response.Body.Close()); err != nil {
			return err
		}
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("status %d: %s", response.StatusCode, body)
		}
		isOpen = !response.Close
	}
	return nil
}
