package register

import (
	"bufio"
	"context"
	"encoding/gob"
	"io"
	"net"
	"net/rpc"
	"time"
)

const (
	// serviceName and handleMethod name the only RPC.
	serviceName  = "Replica"
	handleMethod = serviceName + ".Handle"

	// maxRequestBytes limits one encoded request. It leaves space for the largest record.
	maxRequestBytes = 4 << 20
	// maxRequestsPerConn limits the requests that one connection has in pendingWrite. At the limit the
	// server stops reading, which applies backpressure to the sender.
	maxRequestsPerConn = 256
	// writeTimeout is how long a peer may take to accept one response.
	writeTimeout = 30 * time.Second
)

// service adapts Replica.Handle or Replica.HandleClient to net/rpc.
type service func(*Request) Response

// Handle is the RPC method. It reports errors in the Response.
func (s service) Handle(q *Request, response *Response) error {
	*response = s(q)
	return nil
}

// serveConn serves RPCs until the connection fails or ctx is canceled. It then waits for the
// requests in pendingWrite and closes the connection.
func serveConn(ctx context.Context, conn net.Conn, handle service) {
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	server := rpc.NewServer()
	if err := server.RegisterName(serviceName, handle); err != nil {
		panic(err) // service has a suitable method
	}
	server.ServeCodec(newLimitedCodec(conn))
}

// limitedCodec is the gob codec of net/rpc with limits. The default codec has none, so one
// connection could use any amount of the server's memory.
type limitedCodec struct {
	conn    net.Conn
	input   *io.LimitedReader
	decoder *gob.Decoder
	output  *bufio.Writer
	encoder *gob.Encoder
	slots   chan struct{} // one element per request in pendingWrite
	readErr error         // set if a body failed to decode; the input is unusable after that
}

func newLimitedCodec(conn net.Conn) *limitedCodec {
	input := &io.LimitedReader{R: conn}
	output := bufio.NewWriter(conn)
	return &limitedCodec{
		conn:    conn,
		input:   input,
		decoder: gob.NewDecoder(input),
		output:  output,
		encoder: gob.NewEncoder(output),
		slots:   make(chan struct{}, maxRequestsPerConn),
	}
}

// ReadRequestHeader implements rpc.ServerCodec.
func (c *limitedCodec) ReadRequestHeader(header *rpc.Request) error {
	if c.readErr != nil {
		return c.readErr
	}
	c.slots <- struct{}{}
	c.input.N = maxRequestBytes
	return c.decoder.Decode(header)
}

// ReadRequestBody implements rpc.ServerCodec.
func (c *limitedCodec) ReadRequestBody(body any) error {
	c.readErr = c.decoder.Decode(body)
	return c.readErr
}

// WriteResponse implements rpc.ServerCodec. net/rpc calls it once per request, never concurrently.
func (c *limitedCodec) WriteResponse(header *rpc.Response, body any) error {
	defer func() { <-c.slots }()
	err := c.write(header, body)
	if err != nil {
		_ = c.conn.Close() // stops the read loop, too
	}
	return err
}

func (c *limitedCodec) write(header *rpc.Response, body any) error {
	if err := c.conn.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return err
	}
	if err := c.encoder.Encode(header); err != nil {
		return err
	}
	if err := c.encoder.Encode(body); err != nil {
		return err
	}
	return c.output.Flush()
}

// Close implements rpc.ServerCodec.
func (c *limitedCodec) Close() error { return c.conn.Close() }
