// Package exchange carries requests and partitions between the copies of a feature on different nodes. Caches, states
// and functions share it. It is not public API.
//
// Suppose that a partition with 100 MB moves from node-1 to node-2. Node-1 puts the pieces into its [Offers], and
// node-2 asks for one after the other. No piece delays the other requests of the connection for long, the receiver sets
// the pace, and node-1 frees what node-2 stops asking for. A cache offers its entries that way. A [Courier] does it for
// any message that is too large for one frame.
package exchange

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/transport/rpc"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// dialWait is how old a dial may be for a request to wait for it, so that an unreachable node delays few calls.
const dialWait = time.Second

var errNotConnected = errors.New("there is no connection to the owner")

// Call sends a request to another node, and returns the response. It fails when that node is gone. If the error matches
// rpc.ErrNotSent, the node has not received the request.
func Call(ctx context.Context, conns *rpc.SharedConns, nodeID string, lane int, request []byte) ([]byte, error) {
	client, err := connect(ctx, conns, nodeID)
	if client == nil {
		return nil, fmt.Errorf("%w: %w", rpc.ErrNotSent, cmp.Or(err, errNotConnected))
	}
	return client.Call(ctx, lane, request)
}

// connect returns the shared connection to a node. Both results are nil if its dial takes too long.
func connect(ctx context.Context, conns *rpc.SharedConns, nodeID string) (*rpc.Client, error) {
	shared, err := conns.Get(rpc.ConnKey{NodeID: nodeID})
	if err != nil {
		return nil, err
	}
	if client, err := shared.Client(); client != nil || err != nil {
		return client, err
	}
	ctx, cancel := context.WithDeadline(ctx, shared.Started.Add(dialWait))
	defer cancel()
	wakeup.Wait(ctx, shared.Dialed())
	return shared.Client()
}

// Serve passes the requests of other nodes to handle, which must not block, until the listener is closed. The listener
// yields the streams of a node's protocol. Their connections last as long as tasks.
func Serve(listener net.Listener, tasks *wakeup.TaskGroup, handle func(request *rpc.Request, caller string)) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return // The listener fails only when it is closed.
		}
		caller := conn.(rpc.Stream).NodeID()
		handler := rpc.Handler{Handle: func(request *rpc.Request) { handle(request, caller) }}
		started := tasks.Go(func() {
			_ = rpc.Serve(tasks.Context(), conn, handler) // The other node dials again.
		})
		if !started {
			_ = conn.Close()
		}
	}
}
