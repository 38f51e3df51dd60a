package wire

import (
	"bufio"
	"context"
	"encoding/gob"
	"net"
)

// Handler answers a request. It should not block, because the rest of the batch waits for it.
type Handler func(context.Context, Request) (Response, error)

// Serve answers requests until the listener closes. It then closes the connections.
func Serve(listener net.Listener, handle Handler) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			s := newStream(ctx, conn)
			defer s.close()
			for s.answerBatch(ctx, handle) == nil { // After an error, the sender dials again.
			}
		}()
	}
}

// stream is one end of a connection.
type stream struct {
	*gob.Encoder
	*gob.Decoder
	flush func() error
	close context.CancelFunc
}

// newStream returns a stream that closes when ctx is done.
func newStream(ctx context.Context, conn net.Conn) *stream {
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	buffer := bufio.NewWriter(conn)
	return &stream{Encoder: gob.NewEncoder(buffer), Decoder: gob.NewDecoder(conn), flush: buffer.Flush, close: cancel}
}

// answerBatch reads one batch, and answers its requests in order.
func (s *stream) answerBatch(ctx context.Context, handle Handler) error {
	var batch []Request
	if err := s.Decode(&batch); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, silenceTimeout/2)
	defer cancel()
	for _, request := range batch {
		if err := s.writeResponse(handle(ctx, request)); err != nil {
			return err
		}
	}
	return s.flush()
}

func (s *stream) writeResponse(response Response, failure error) error {
	if failure != nil {
		return s.Encode(frame{Error: failure.Error()})
	}
	for _, records := range Chunks(response.Batch) {
		if err := s.Encode(frame{Response: Response{Batch: records}, More: true}); err != nil {
			return err
		}
	}
	return s.Encode(frame{Response: Response{Record: response.Record}})
}
