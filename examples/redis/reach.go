package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit"
)

// A learner opens a stream of reachProtocol to its primary, which responds with reachable or with an error message.
const (
	reachProtocol = "redis-reach"
	reachable     = "ok"
)

// checkReachableFrom returns nil if the primary can write to this node's server. A copy does not show that, because it
// connects in the other direction. Behind a one-way firewall, the replica would count as in sync but get no writes.
func (s *store) checkReachableFrom(ctx context.Context, primaryID string) error {
	stream, err := s.ck.Streams().Dial(ctx, primaryID, reachProtocol)
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }()
	if err := stream.SetDeadline(time.Now().Add(2 * redisTimeout)); err != nil {
		return err
	}
	response, err := io.ReadAll(stream)
	if err == nil && string(response) != reachable {
		return fmt.Errorf("%s cannot write to the Redis of %s: %s", primaryID, s.self.ID, response)
	}
	return err
}

// serveReachChecks responds to checkReachableFrom, until the node stops.
func (s *store) serveReachChecks(listener net.Listener) {
	for {
		stream, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer func() { _ = stream.Close() }()
			response := reachable
			if learner := s.ck.Snapshot().Node(stream.(clusterkit.Stream).NodeID()); learner == nil {
				response = "it has not heard of that node yet"
			} else if err := s.call(context.Background(), *learner, "check", "", 0).Err(); err != nil {
				response = err.Error()
			}
			_, _ = io.WriteString(stream, response) // The learner tries again.
		}()
	}
}
