package raftstore

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/timelimit"
)

const (
	// readLimit is how long a request may take to come in, beside the time of its bytes, so that
	// nobody holds a node up by half of one. Between requests a stream may rest as long as it likes.
	readLimit = 30 * time.Second
	// maxRequest bounds a request: 64 entries of the largest size that other nodes
	// may propose, and one plan. maxSnapshot bounds one with a snapshot.
	maxRequest  = 256 << 20
	maxSnapshot = 1 << 30
)

// inbound is a connection that another server has opened. Requests on it take turns.
type inbound struct {
	net.Conn
	sender string    // the server that speaks here; "" until it has
	ends   time.Time // when the request must be there that has begun to come in; zero for none
	left   int       // how many bytes it may still have
}

func (c *inbound) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(c.ends); err != nil {
		return 0, err
	}
	n, err := c.Conn.Read(b)
	if n > 0 && c.ends.IsZero() {
		c.ends, c.left = time.Now().Add(readLimit), maxRequest
		if b[0] == callSnapshot {
			c.left = maxSnapshot
		}
	}
	c.ends = c.ends.Add(timelimit.Within(0, n))
	if c.left -= n; c.left < 0 {
		return 0, errors.New("raftstore: the request exceeds the size limit")
	}
	return n, err
}

// accept serves those who call until the port is closed.
func (t *transport) accept() {
	for {
		conn, err := t.c.Streams.Accept()
		if err != nil {
			return
		}
		t.served.Go(func() {
			defer func() { _ = conn.Close() }()
			defer context.AfterFunc(t.ctx, func() { _ = conn.Close() })()
			if err := t.serve(&inbound{Conn: conn}); err != nil && !errors.Is(err, io.EOF) {
				t.log.Error("an incoming Raft connection failed", "remote", conn.RemoteAddr().String(), "error", err)
			}
		})
	}
}

// serve answers one request after the other, until the connection ends.
func (t *transport) serve(in *inbound) error {
	if err := in.SetReadDeadline(time.Now().Add(readLimit)); err != nil {
		return err
	}
	if err := readPreamble(in.Conn, t.c.Identity.UUID(), t.c.Identity.ClusterID()); err != nil {
		return err
	}
	r, w := bufio.NewReaderSize(in, streamBuffer), bufio.NewWriterSize(in.Conn, streamBuffer)
	enc, dec := newCoders(w, r)
	for {
		in.ends = time.Time{}
		rpc, err := readCall(r, dec)
		if err != nil {
			return err
		}
		a, ok := t.take(in, rpc)
		if !ok {
			return nil // raft has ended
		}
		refusal := ""
		if a.Error != nil {
			refusal = a.Error.Error()
		}
		err = errors.Join(in.SetWriteDeadline(time.Now().Add(readLimit)), enc.Encode(refusal),
			enc.Encode(a.Response), w.Flush())
		if err != nil || rpc.Reader != nil { // nobody knows how much of a snapshot was read
			return err
		}
	}
}

// readCall reads a request, but for the state of a snapshot.
func readCall(r *bufio.Reader, dec *codec.Decoder) (rpc raft.RPC, err error) {
	kind, err := r.ReadByte()
	if err != nil {
		return rpc, err
	}
	switch kind {
	case callAppend:
		rpc.Command = new(raft.AppendEntriesRequest)
	case callVote:
		rpc.Command = new(raft.RequestVoteRequest)
	case callPreVote:
		rpc.Command = new(raft.RequestPreVoteRequest)
	case callTimeoutNow:
		rpc.Command = new(raft.TimeoutNowRequest)
	case callSnapshot:
		req := new(raft.InstallSnapshotRequest)
		err = dec.Decode(req)
		return raft.RPC{Command: req, Reader: io.LimitReader(r, req.Size)}, err
	default:
		return rpc, fmt.Errorf("raftstore: a request of kind %d, which no node sends", kind)
	}
	return rpc, dec.Decode(rpc.Command)
}

// take answers a request that came on a connection, by raft if it is for that one; false
// when raft answers no more.
func (t *transport) take(from *inbound, rpc raft.RPC) (raft.RPCResponse, bool) {
	if refusal, err := t.c.vet(from, rpc); err != nil {
		return raft.RPCResponse{Response: refusal, Error: err}, true
	}
	if welcome := t.c.grantPreVote(rpc); welcome != nil {
		return raft.RPCResponse{Response: welcome}, true
	}
	return t.ask(rpc)
}

// ask has this node's raft answer a request. Heartbeats go past all others.
func (t *transport) ask(rpc raft.RPC) (a raft.RPCResponse, ok bool) {
	answer := make(chan raft.RPCResponse, 1)
	rpc.RespChan = answer
	if beat := t.beat.Load(); beat != nil && heartbeat(rpc) {
		(*beat)(rpc)
	} else {
		select {
		case t.calls <- rpc:
		case <-t.ctx.Done():
			return a, false
		}
	}
	select {
	case a = <-answer:
	case <-t.ctx.Done():
		return a, false
	}
	if req, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
		t.disk.awaitDurable(req.PrevLogEntry + uint64(len(req.Entries)))
	}
	return a, t.g.failure() == nil
}

// heartbeat reports whether a request is one, by the rule of raft's own transport.
func heartbeat(rpc raft.RPC) bool {
	req, ok := rpc.Command.(*raft.AppendEntriesRequest)
	return ok && req.Term != 0 && req.PrevLogEntry == 0 && req.PrevLogTerm == 0 && len(req.Entries) == 0 &&
		req.LeaderCommitIndex == 0
}
