package scrub

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/tablehost"
	"github.com/skshohagmiah/clusterkit/replica/internal/engine"
)

const (
	// Protocol is the stream protocol between nodes for a verification. The dialing node sends an engine.ScrubTask.
	// The other node runs it, and sends updates until one is Done. Each message is one line of JSON.
	Protocol = "replica/scrub/1"
	// streamTimeout limits the wait for one message. It exceeds the engine's timeout for a comparison.
	streamTimeout = 20 * time.Second
)

// stream is one end of a connection with Protocol. A message has at most bufio.MaxScanTokenSize bytes.
type stream struct {
	conn  net.Conn
	lines *bufio.Scanner
}

// openStream takes ownership of conn. It closes conn when ctx is done or the caller calls release.
func openStream(ctx context.Context, conn net.Conn) (_ stream, release func()) {
	closeConn := func() { _ = conn.Close() } // The other end notices a missing message.
	stop := context.AfterFunc(ctx, closeConn)
	return stream{conn: conn, lines: bufio.NewScanner(conn)}, func() {
		stop()
		closeConn()
	}
}

func (s stream) send(message any) error {
	if err := s.conn.SetWriteDeadline(time.Now().Add(streamTimeout)); err != nil {
		return err
	}
	return json.NewEncoder(s.conn).Encode(message)
}

func (s stream) receive(message any) error {
	// This fails only on a closed connection, whose last messages may still be in the buffer.
	_ = s.conn.SetReadDeadline(time.Now().Add(streamTimeout))
	if !s.lines.Scan() {
		return cmp.Or(s.lines.Err(), io.ErrUnexpectedEOF)
	}
	return json.Unmarshal(s.lines.Bytes(), message)
}

// Serve runs the task that arrives on a stream with Protocol, and closes the stream.
func (s *Scrubber) Serve(conn net.Conn) {
	ctx := s.config.Tasks.Context()
	stream, release := openStream(ctx, conn)
	defer release()
	var task engine.ScrubTask
	err := stream.receive(&task)
	if err == nil {
		err = s.runTask(ctx, task, s.foreground, func(u update) error { return stream.send(u) })
	}
	last := update{Done: true, Partitions: len(s.config.Host.Topology().Partitions)}
	if err != nil {
		last.Error = err.Error()
	}
	_ = stream.send(last) // The other node reports a failure.
}

// runTaskOn is like runTask on any node.
func (s *Scrubber) runTaskOn(ctx context.Context, node string, task engine.ScrubTask, handle func(update)) error {
	conn, err := s.dial(ctx, node)
	if err != nil {
		return fmt.Errorf("connect to %s: %w", node, err)
	}
	stream, release := openStream(ctx, conn)
	defer release()
	if err := stream.send(task); err != nil {
		return fmt.Errorf("send the request to %s: %w", node, err)
	}
	for {
		var u update
		if err := stream.receive(&u); err != nil {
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

// dial connects to a node. This node gets a connection too, so that streamTimeout also covers its own disk.
func (s *Scrubber) dial(ctx context.Context, node string) (net.Conn, error) {
	if node != s.config.Host.ID() {
		return s.config.Host.DialStream(ctx, node, Protocol)
	}
	client, server := net.Pipe()
	if !s.config.Tasks.Go(func() { s.Serve(server) }) {
		return nil, tablehost.ErrStopped
	}
	return client, nil
}
