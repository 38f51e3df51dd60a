package transport

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
)

const (
	// readTimeout is how long a request may take to arrive, plus an allowance per byte received. It stops a
	// slow client from blocking a connection with a partial request. It does not apply between requests.
	readTimeout = 30 * time.Second
	// responseWriteTimeout is how long a response may take to send.
	responseWriteTimeout = readTimeout
	// maxRequestBytes limits the size of a request. It fits 64 of the largest entries that other nodes may
	// propose, plus one rebalancing plan. maxSnapshotRequestBytes is the limit for InstallSnapshot.
	maxRequestBytes         = 256 << 20
	maxSnapshotRequestBytes = 1 << 30
)

// inbound is a connection opened by another server. It carries one request at a time, and enforces the time
// and size limits of each.
type inbound struct {
	net.Conn
	sender    string    // UUID of the authenticated sender; empty before the first request
	deadline  time.Time // deadline of the current request; zero between requests
	remaining int       // bytes that the current request may still use
}

// Read implements io.Reader. The first byte of a request starts its deadline and selects its size limit.
func (c *inbound) Read(b []byte) (int, error) {
	if err := c.SetReadDeadline(c.deadline); err != nil {
		return 0, err
	}
	n, err := c.Conn.Read(b)
	if n > 0 && c.deadline.IsZero() {
		c.deadline = time.Now().Add(readTimeout)
		c.remaining = maxRequestBytes
		if b[0] == rpcInstallSnapshot {
			c.remaining = maxSnapshotRequestBytes
		}
	}
	transferAllowance := netutil.TimeoutForSize(0, n) // the time that n bytes take on a slow network
	c.deadline = c.deadline.Add(transferAllowance)
	c.remaining -= n
	if c.remaining < 0 {
		return 0, errors.New("raftstore: the request exceeds the size limit")
	}
	return n, err
}

// acceptLoop serves incoming connections until the listener is closed.
func (t *Transport) acceptLoop() {
	for {
		conn, err := t.config.Streams.Accept()
		if err != nil {
			return
		}
		t.handlers.Go(func() {
			defer func() { _ = conn.Close() }()
			stop := context.AfterFunc(t.ctx, func() { _ = conn.Close() })
			defer stop()
			if err := t.serve(&inbound{Conn: conn}); err != nil && !errors.Is(err, io.EOF) {
				t.config.Logger.Error("an incoming Raft connection failed",
					"remote", conn.RemoteAddr().String(), "error", err)
			}
		})
	}
}

// serve handles the requests on a connection in order, until the connection closes.
func (t *Transport) serve(in *inbound) error {
	if err := in.SetReadDeadline(time.Now().Add(readTimeout)); err != nil {
		return err
	}
	if err := readPreamble(in.Conn, t.config.Identity.UUID(), t.config.Identity.ClusterID()); err != nil {
		return err
	}
	r := bufio.NewReaderSize(in, streamBufferSize)
	w := bufio.NewWriterSize(in.Conn, streamBufferSize)
	enc, dec := newCodec(w, r)
	for {
		in.deadline = time.Time{}
		rpc, err := readRequest(r, dec)
		if err != nil {
			return err
		}
		resp, ok := t.handleRequest(in, rpc)
		if !ok {
			return nil // Raft has stopped
		}
		errorText := ""
		if resp.Error != nil {
			errorText = resp.Error.Error()
		}
		err = errors.Join(in.SetWriteDeadline(time.Now().Add(responseWriteTimeout)), enc.Encode(errorText),
			enc.Encode(resp.Response), w.Flush())
		// The data of a rejected snapshot is still unread, so the connection cannot be reused.
		if err != nil || rpc.Reader != nil {
			return err
		}
	}
}

// readRequest decodes one request. For InstallSnapshot, it leaves the snapshot data in rpc.Reader.
func readRequest(r *bufio.Reader, dec *codec.Decoder) (rpc raft.RPC, err error) {
	kind, err := r.ReadByte()
	if err != nil {
		return rpc, err
	}
	switch kind {
	case rpcAppendEntries:
		rpc.Command = new(raft.AppendEntriesRequest)
	case rpcRequestVote:
		rpc.Command = new(raft.RequestVoteRequest)
	case rpcRequestPreVote:
		rpc.Command = new(raft.RequestPreVoteRequest)
	case rpcTimeoutNow:
		rpc.Command = new(raft.TimeoutNowRequest)
	case rpcInstallSnapshot:
		req := new(raft.InstallSnapshotRequest)
		err = dec.Decode(req)
		return raft.RPC{Command: req, Reader: io.LimitReader(r, req.Size)}, err
	default:
		return rpc, fmt.Errorf("raftstore: unknown request type %d", kind)
	}
	return rpc, dec.Decode(rpc.Command)
}

// handleRequest validates an incoming request and returns its response. It passes the request to Raft unless
// it or the Interceptor responds instead. It returns false if Raft has stopped.
func (t *Transport) handleRequest(from *inbound, rpc raft.RPC) (raft.RPCResponse, bool) {
	if rejection, err := t.config.validateRequest(from, rpc); err != nil {
		return raft.RPCResponse{Response: rejection, Error: err}, true
	}
	if grant := t.config.grantPreVote(rpc); grant != nil {
		return raft.RPCResponse{Response: grant}, true
	}
	if isHeartbeat(rpc) {
		return t.Dispatch(rpc)
	}
	if rpc.Reader != nil { // A slow or hung sender must not block Raft's main loop.
		state, _ := io.ReadAll(rpc.Reader) // Raft rejects a snapshot that is cut short.
		rpc.Reader = bytes.NewReader(state)
	}
	t.turn <- struct{}{}
	defer func() { <-t.turn }()
	if resp := (*t.interceptor.Load())(t.ctx, rpc); resp != nil {
		return *resp, true
	}
	return t.Dispatch(rpc)
}

// Dispatch passes a request to Raft's main loop and waits for the response. It answers a heartbeat itself if the loop
// is busy; see mainLoopTimeout. It returns false if the transport is closed or the storage has failed.
func (t *Transport) Dispatch(rpc raft.RPC) (resp raft.RPCResponse, ok bool) {
	respChan := make(chan raft.RPCResponse, 1)
	rpc.RespChan = respChan
	busy := time.After(mainLoopTimeout)
	for requests := t.requests; ; {
		select {
		case requests <- rpc:
			requests = nil
		case resp = <-respChan:
			return resp, t.config.Health.Err() == nil
		case <-busy:
			if term := t.config.Term(); isHeartbeat(rpc) && term == rpc.Command.(*raft.AppendEntriesRequest).Term {
				resp.Response = &raft.AppendEntriesResponse{RPCHeader: responseHeader, Term: term, Success: true}
				return resp, t.config.Health.Err() == nil
			}
		case <-t.ctx.Done():
			return resp, false
		}
	}
}

// responseHeader is the header of the responses that the transport gives in place of Raft.
var responseHeader = raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}

// isHeartbeat reports whether a request is a heartbeat, by the same rule as raft.NetworkTransport.
func isHeartbeat(rpc raft.RPC) bool {
	req, ok := rpc.Command.(*raft.AppendEntriesRequest)
	return ok && req.Term != 0 && req.PrevLogEntry == 0 && req.PrevLogTerm == 0 && len(req.Entries) == 0 &&
		req.LeaderCommitIndex == 0
}
