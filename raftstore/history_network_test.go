package raftstore

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/transport/netutil"
	"github.com/skshohagmiah/clusterkit/internal/util/wakeup"
)

// messageKind distinguishes the Raft messages that a fault may treat differently.
type messageKind uint8

const (
	kindEntries messageKind = iota // The first five equal the type bytes of the protocol.
	kindVote
	kindSnapshot
	kindTimeoutNow
	kindPreVote
	kindHeartbeat
	messageKinds
)

// fate is what happens to one request or response. The zero value delivers it immediately.
type fate struct {
	delay  time.Duration
	lost   bool          // The sender waits until its timeout.
	reset  bool          // The connection breaks instead, so the sender may repeat its request immediately.
	repeat time.Duration // If positive, the receiver gets the request again after that time.
}

// relay is the Raft network of a history. It reads whole messages from the real transport's connections, and gives each
// its own fate. Late messages overtake each other, and arrive even after their sender has given up or crashed.
type relay struct {
	ctx     context.Context
	net     *memNet // has the listeners
	fateOf  func(from, to string, kind messageKind, isResponse bool) fate
	observe func(raft.WithRPCHeader) // sees each request
	tasks   sync.WaitGroup
}

// relayedStreams is the Streams of one process.
type relayedStreams struct {
	*memStreams
	relay *relay
	uuid  string
}

func (r *relay) listen(uuid, addr string) relayedStreams {
	return relayedStreams{memStreams: r.net.listen(addr), relay: r, uuid: uuid}
}

func (s relayedStreams) Dial(_ context.Context, addr string) (net.Conn, error) {
	local, remote := net.Pipe()
	s.relay.tasks.Go(func() {
		defer func() { _ = remote.Close() }()
		_ = s.relay.forward(remote, route{streams: s.memStreams, from: s.uuid, addr: addr}) // The sender sees it close.
	})
	return local, nil
}

// route is the way of one connection.
type route struct {
	streams  *memStreams
	from, to string // UUIDs
	addr     string
	preamble []byte
}

// request is a decoded request.
type request struct {
	kind     messageKind
	command  raft.WithRPCHeader
	snapshot []byte
}

// response is an undecoded response.
type response struct{ rejection, body codec.Raw }

var errConnectionReset = errors.New("the connection was reset")

// forward passes on the requests of a connection, and their responses, until either side fails.
func (r *relay) forward(sender net.Conn, way route) error {
	in := bufio.NewReader(sender)
	if err := way.readPreamble(in); err != nil {
		return err
	}
	receiver := &upstream{route: way}
	defer receiver.close()
	for dec := codec.NewDecoder(in, newMsgpackHandle()); ; {
		req, err := readRelayedRequest(in, dec)
		if err != nil {
			return err
		}
		r.observe(req.command)
		f := r.fateOf(way.from, way.to, req.kind, false)
		if f.repeat > 0 {
			r.tasks.Go(func() { r.repeat(way, req, f.repeat) })
		}
		if err := r.suffer(f, in); err != nil {
			return err
		}
		resp, err := receiver.call(r.ctx, req)
		if err != nil {
			return err
		}
		if err := r.suffer(r.fateOf(way.to, way.from, req.kind, true), in); err != nil {
			return err
		}
		if _, err := sender.Write(slices.Concat(resp.rejection, resp.body)); err != nil {
			return err
		}
	}
}

// suffer delays a message, and returns an error if it never arrives.
func (r *relay) suffer(f fate, sender io.Reader) error {
	if f.lost {
		_, _ = io.Copy(io.Discard, sender) // It returns when the sender gives up.
	}
	if f.lost || f.reset || !wakeup.Sleep(r.ctx, f.delay) {
		return errConnectionReset
	}
	return nil
}

// repeat delivers a copy of a request on a new connection.
func (r *relay) repeat(way route, req request, delay time.Duration) {
	if wakeup.Sleep(r.ctx, delay) {
		receiver := &upstream{route: way}
		defer receiver.close()
		_, _ = receiver.call(r.ctx, req) // The sender waits only for the first response.
	}
}

func (way *route) readPreamble(in *bufio.Reader) error {
	version, err := in.ReadByte()
	if err != nil {
		return err
	}
	if way.to, err = netutil.ReadShortString(in); err != nil {
		return err
	}
	cluster, err := netutil.ReadShortString(in)
	way.preamble = fmt.Appendf(nil, "%c%c%s%c%s", version, len(way.to), way.to, len(cluster), cluster)
	return err
}

func newMsgpackHandle() *codec.MsgpackHandle {
	handle := new(codec.MsgpackHandle)
	handle.TimeNotBuiltin = true
	return handle
}

func readRelayedRequest(in *bufio.Reader, dec *codec.Decoder) (request, error) {
	kind, err := in.ReadByte()
	if err != nil {
		return request{}, err
	}
	req := request{kind: messageKind(kind), command: []raft.WithRPCHeader{
		kindEntries: new(raft.AppendEntriesRequest), kindVote: new(raft.RequestVoteRequest),
		kindSnapshot: new(raft.InstallSnapshotRequest), kindTimeoutNow: new(raft.TimeoutNowRequest),
		kindPreVote: new(raft.RequestPreVoteRequest),
	}[kind]}
	if err := dec.Decode(req.command); err != nil {
		return request{}, err
	}
	switch command := req.command.(type) {
	case *raft.AppendEntriesRequest:
		if command.PrevLogEntry == 0 && len(command.Entries) == 0 {
			req.kind = kindHeartbeat
		}
	case *raft.InstallSnapshotRequest:
		req.snapshot = make([]byte, command.Size)
		_, err = io.ReadFull(in, req.snapshot)
	}
	return req, err
}

// upstream is the relay's connection to the receiver. The first call opens it.
type upstream struct {
	route
	conn net.Conn
	dec  *codec.Decoder
}

func (u *upstream) call(ctx context.Context, req request) (resp response, err error) {
	var message []byte
	if u.conn == nil {
		if u.conn, err = u.streams.Dial(ctx, u.addr); err != nil {
			return resp, err
		}
		u.dec = codec.NewDecoder(bufio.NewReader(u.conn), newMsgpackHandle())
		message = u.preamble
	}
	kind := req.kind
	if kind == kindHeartbeat {
		kind = kindEntries
	}
	var command []byte
	if err := codec.NewEncoderBytes(&command, newMsgpackHandle()).Encode(req.command); err != nil {
		return resp, err
	}
	if _, err := u.conn.Write(slices.Concat(message, []byte{byte(kind)}, command, req.snapshot)); err != nil {
		return resp, err
	}
	return resp, errors.Join(u.dec.Decode(&resp.rejection), u.dec.Decode(&resp.body))
}

func (u *upstream) close() {
	if u.conn != nil {
		_ = u.conn.Close()
	}
}
