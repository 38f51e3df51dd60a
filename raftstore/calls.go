package raftstore

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"

	"github.com/skshohagmiah/clusterkit/internal/timelimit"
)

const (
	preambleVersion = 1
	// rpcTimeout bounds a call that carries next to nothing (raft's own default is 10 s).
	rpcTimeout = 2 * time.Second
	// idleTimeout is how long a stream is kept on which nothing is asked. A leader's
	// have a heartbeat each second.
	idleTimeout = 30 * time.Second
	// streamBuffer is what a stream reads and writes at once.
	streamBuffer = 16 << 10
)

// The first byte of a call says which it is, by the numbers of raft's own transport. The rest is
// in msgpack, as it would be there.
const (
	callAppend byte = iota
	callVote
	callSnapshot // its state follows
	callTimeoutNow
	callPreVote
)

// Streams carries Raft's streams between cluster ports.
type Streams interface {
	net.Listener
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// stream is a connection to another server, for one call at a time.
type stream struct {
	net.Conn
	target raft.ServerAddress
	w      *bufio.Writer
	enc    *codec.Encoder
	dec    *codec.Decoder
	rest   *time.Timer // while it is kept
	loose  func() bool // has it not end with the transport
}

// Close ends the stream.
func (s *stream) Close() error {
	s.loose()
	return s.Conn.Close()
}

// newCoders returns what writes and reads values on a stream.
func newCoders(w io.Writer, r io.Reader) (*codec.Encoder, *codec.Decoder) {
	form := new(codec.MsgpackHandle)
	form.TimeNotBuiltin = true // as raft's own transport has it
	return codec.NewEncoder(w, form), codec.NewDecoder(r, new(codec.MsgpackHandle))
}

// serverAddress names a server and its address. In the Raft configuration it is the one at
// which the server was added, for ever: raft takes a server's address for constant and
// for its own alone, while nodes move, and others take their places. Who needs
// the newest address asks Config.Resolve.
func serverAddress(id raft.ServerID, addr string) raft.ServerAddress {
	return raft.ServerAddress(string(id) + "@" + addr)
}

// addressOf is the host:port of an address as the Raft configuration has it.
func addressOf(id raft.ServerID, addr raft.ServerAddress) string {
	return strings.TrimPrefix(string(addr), string(id)+"@")
}

// call asks a server that has an address by the Raft configuration. size is about how many bytes
// it carries. Every call but that of a snapshot may be repeated: a stream that was kept may have
// ended unnoticed.
func (t *transport) call(id raft.ServerID, fallback raft.ServerAddress, kind byte, req, resp any, size int) error {
	for {
		if err := t.g.silent(); err != nil {
			return err
		}
		target := t.address(id, fallback)
		s := t.kept(target)
		fresh := s == nil
		if fresh {
			var err error
			if s, err = t.dial(id, target); err != nil {
				return err
			}
		}
		answered, err := s.ask(kind, req, resp, nil, size)
		if answered {
			t.keep(s)
			return err
		}
		_ = s.Close()
		if late, ok := errors.AsType[net.Error](err); fresh || ok && late.Timeout() {
			return err
		}
	}
}

// ask makes one call, and reports whether it was answered, be it with an error.
func (s *stream) ask(kind byte, req, resp any, state io.Reader, size int) (answered bool, err error) {
	if err := s.SetDeadline(time.Now().Add(timelimit.Within(rpcTimeout, size))); err != nil {
		return false, err
	}
	_ = s.w.WriteByte(kind) // Flush says what went wrong
	err = s.enc.Encode(req)
	if err == nil && state != nil {
		_, err = io.Copy(s.w, state)
	}
	if err == nil {
		err = s.w.Flush()
	}
	refusal := ""
	if err == nil {
		err = s.dec.Decode(&refusal)
	}
	if err == nil {
		err = s.dec.Decode(resp)
	}
	if err == nil && refusal != "" {
		return true, errors.New(refusal)
	}
	return err == nil, err
}

func (t *transport) dial(id raft.ServerID, target raft.ServerAddress) (*stream, error) {
	hello, err := preamble(string(id), t.c.Identity.ClusterID())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(t.ctx, rpcTimeout)
	defer cancel()
	addr := addressOf(id, target)
	conn, err := t.c.Streams.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	if t.c.Speaks != nil { // an answer counts for the server that is asked
		if err := t.c.Speaks(conn, string(id)); err != nil {
			return nil, errors.Join(fmt.Errorf("raftstore: server %s is not at %s: %w", id, addr, err), conn.Close())
		}
	}
	s := &stream{Conn: conn, target: target, w: bufio.NewWriterSize(conn, streamBuffer)}
	s.loose = context.AfterFunc(t.ctx, func() { _ = conn.Close() })
	s.enc, s.dec = newCoders(s.w, bufio.NewReader(conn))
	_, err = s.w.Write(hello) // with the first call
	return s, err
}

// kept returns the stream that was used last, so that the others come to rest, or nil.
func (t *transport) kept(target raft.ServerAddress) *stream {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, s := range slices.Backward(t.idle) {
		if s.target == target {
			t.idle = slices.Delete(t.idle, i, i+1)
			s.rest.Stop()
			return s
		}
	}
	return nil
}

// keep has a stream ready for the next call, for a while: then its buffers are free.
func (t *transport) keep(s *stream) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.idle = append(t.idle, s)
	s.rest = time.AfterFunc(idleTimeout, func() {
		t.mu.Lock()
		i := slices.Index(t.idle, s)
		if i >= 0 {
			t.idle = slices.Delete(t.idle, i, i+1)
		}
		t.mu.Unlock()
		if i >= 0 {
			_ = s.Close()
		}
	})
}

// preamble names the server that a stream is meant for and the cluster: a node
// that was wiped and came back at its old address, or one of another cluster,
// hangs up instead of answering in another's name. It is version, then UUID of the callee and
// ClusterID of the caller ("" before it is known), each behind a length byte.
func preamble(uuid, clusterID string) ([]byte, error) {
	if n := max(len(uuid), len(clusterID)); n > math.MaxUint8 {
		return nil, fmt.Errorf("raftstore: a UUID or ClusterID of %d bytes, at most %d", n, math.MaxUint8)
	}
	b := []byte{preambleVersion, byte(len(uuid))} //#nosec G115 -- see above
	b = append(b, uuid...)
	b = append(b, byte(len(clusterID))) //#nosec G115 -- see above
	return append(b, clusterID...), nil
}

func readPreamble(r io.Reader, uuid, clusterID string) error {
	var version [1]byte
	if _, err := io.ReadFull(r, version[:]); err != nil {
		return err
	}
	if version[0] != preambleVersion {
		return fmt.Errorf("raftstore: stream of version %d, this node knows %d", version[0], preambleVersion)
	}
	callee, err := readShort(r)
	if err != nil {
		return err
	}
	if callee != uuid {
		return fmt.Errorf("raftstore: stream meant for node %s, this is %s", callee, uuid)
	}
	cluster, err := readShort(r)
	if err != nil {
		return err
	}
	if cluster != "" && clusterID != "" && cluster != clusterID {
		return fmt.Errorf("raftstore: stream from cluster %s, this is %s", cluster, clusterID)
	}
	return nil
}

func readShort(r io.Reader) (string, error) {
	var n [1]byte
	if _, err := io.ReadFull(r, n[:]); err != nil {
		return "", err
	}
	b := make([]byte, n[0])
	_, err := io.ReadFull(r, b)
	return string(b), err
}
