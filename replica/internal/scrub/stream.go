package scrub

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/attach"
	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/replica/internal/scrub/schedule"
)

// Protocol is the stream protocol between nodes for a verification. The dialing node sends a schedule.Task.
// The other node runs it, and sends updates until one is Done. A netutil.JSONStream frames the messages.
const Protocol = "replica/scrub/1"

// streamLimits apply to both ends. The timeout exceeds the engine's timeout for a comparison.
var streamLimits = netutil.JSONLimits{ReceiveBytes: 64 << 10, Timeout: 20 * time.Second}

// Serve runs the task that arrives on a stream with Protocol, and closes the stream.
func (s *Scrubber) Serve(conn net.Conn) {
	ctx := s.config.Tasks.Context()
	stream := netutil.OpenJSONStream(ctx, conn, streamLimits)
	defer stream.Close()
	var task schedule.Task
	err := stream.Receive(&task)
	if err == nil {
		err = s.runTask(ctx, task, s.foreground, func(u update) error { return stream.Send(u) })
	}
	last := update{Done: true, Partitions: len(s.config.Host.Topology().Partitions)}
	if err != nil {
		last.Error = err.Error()
	}
	_ = stream.Send(last) // The other node reports a failure.
}

// runTaskOn is like runTask on any node.
func (s *Scrubber) runTaskOn(ctx context.Context, node string, task schedule.Task, handle func(update)) error {
	conn, err := s.dial(ctx, node)
	if err != nil {
		return fmt.Errorf("connect to %s: %w", node, err)
	}
	stream := netutil.OpenJSONStream(ctx, conn, streamLimits)
	defer stream.Close()
	if err := stream.Send(task); err != nil {
		return fmt.Errorf("send the request to %s: %w", node, err)
	}
	for {
		var u update
		if err := stream.Receive(&u); err != nil {
			return fmt.Errorf("read the response of %s: %w", node, err)
		}
		switch {
		case u.Error != "":
			return errors.New(u.Error)
		case u.Partitions > len(s.config.Host.Topology().Partitions):
			// The task may have covered only half of the keys, and this node would not check the other half.
			return errors.New("the verifying node has not learned of a split yet")
		case u.Done:
			return nil
		}
		handle(u)
	}
}

// dial connects to a node. This node gets a connection too, so that the timeout also covers its own disk.
func (s *Scrubber) dial(ctx context.Context, node string) (net.Conn, error) {
	if node != s.config.Host.ID() {
		return s.config.Host.DialStream(ctx, node, Protocol)
	}
	client, server := net.Pipe()
	if !s.config.Tasks.Go(func() { s.Serve(server) }) {
		return nil, attach.ErrStopped
	}
	return client, nil
}
