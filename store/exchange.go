package store

import (
	"context"
	"encoding/json"
	"io"
	"net"

	"github.com/skshohagmiah/clusterkit/internal/topology"
)

// maxExchangeBytes limits a request and a response. It allows for a comparison of every partition.
const maxExchangeBytes = 128 * topology.MaxPartitions

// request sends one JSON value to a node on a connection of its own, and decodes the one that it gets back.
func (s *Store) request(ctx context.Context, nodeID, protocol string, request, response any) error {
	conn, err := s.host.DialStream(ctx, nodeID, protocol)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := json.NewEncoder(conn).Encode(request); err != nil {
		return err
	}
	return json.NewDecoder(io.LimitReader(conn, maxExchangeBytes)).Decode(response)
}

// respond is the other side of request.
func respond(conn net.Conn, response any) error {
	if err := json.NewEncoder(conn).Encode(response); err != nil {
		return err
	}
	_, err := io.Copy(io.Discard, conn) // Closing first could reset the connection before the other node has read.
	return err
}
