package mapstore

import (
	"context"
	"errors"
	"net"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/examples/internal/wire"
)

// ServeNodes passes the requests of other nodes to handle, until the node stops. It answers wire.Fetch itself.
func (s *Store) ServeNodes(handle wire.Handler) error {
	return s.serve(s.ck.Streams().Listen, func(ctx context.Context, request wire.Request) (wire.Response, error) {
		if request.Op == wire.Fetch {
			return s.fetch(request.Partition)
		}
		return handle(ctx, request)
	})
}

// ServeClients passes the reads and writes of authenticated clients to handle, until the node stops.
func (s *Store) ServeClients(handle wire.Handler) error {
	return s.serve(s.ck.Streams().ListenClients, func(ctx context.Context, r wire.Request) (wire.Response, error) {
		if r.Op != wire.Get && r.Op != wire.Put {
			return wire.Response{}, errors.New("the request is reserved for nodes: send Get or Put")
		}
		return handle(ctx, r)
	})
}

func (s *Store) serve(listen func(protocol string) (net.Listener, error), handle wire.Handler) error {
	listener, err := listen(wire.Protocol)
	if err != nil {
		return err
	}
	go wire.Serve(listener, func(ctx context.Context, request wire.Request) (wire.Response, error) {
		// Catch up with the sender first. The source of a copy then knows the learner, so no write can miss both.
		if s.ck.Snapshot().Version < request.Topology && s.ck.WaitVersion(ctx, request.Topology) != nil {
			return wire.Response{}, wire.ErrStale
		}
		return handle(ctx, request)
	})
	return nil
}

// Fetch returns the records of p from an in-sync replica. It has its own connection, so that it delays no write.
func (s *Store) Fetch(ctx context.Context, p *clusterkit.Partition, source string) ([]wire.Record, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	request := wire.Request{Op: wire.Fetch, Partition: p.ID, Topology: p.Version}
	response, err := wire.NewPool(ctx, s.Dial).Call(ctx, source, request)
	return response.Batch, err
}

// Dial is the wire.DialFunc of a node.
func (s *Store) Dial(ctx context.Context, nodeID, protocol string) (net.Conn, error) {
	return s.ck.Streams().Dial(ctx, nodeID, protocol)
}
