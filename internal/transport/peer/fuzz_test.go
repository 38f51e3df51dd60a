package peer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/status/failover"
	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
	"github.com/skshohagmiah/clusterkit/internal/topology"
	"github.com/skshohagmiah/clusterkit/raftstore/fsm"
	"github.com/skshohagmiah/clusterkit/rebalance/load"
)

// nullNetwork is a Network that accepts no connections and fails every dial.
type nullNetwork struct{}

func (nullNetwork) Listen(string) (net.Listener, error) { return nullListener{}, nil }
func (nullNetwork) DialContext(context.Context, string) (net.Conn, error) {
	return nil, errors.New("dialing is disabled")
}

type nullListener struct{}

func (nullListener) Accept() (net.Conn, error) { return nil, net.ErrClosed }
func (nullListener) Close() error              { return nil }
func (nullListener) Addr() net.Addr            { return &net.TCPAddr{} }

// recordingHandler is a Handler that records the proposed entries.
type recordingHandler struct{ entries []fsm.Entry }

func (h *recordingHandler) Propose(_ context.Context, e fsm.Entry) (fsm.Result, error) {
	h.entries = append(h.entries, e)
	return fsm.Result{Index: 1}, nil
}
func (h *recordingHandler) Crash(context.Context, topology.CrashReport) error { return nil }
func (h *recordingHandler) WaitVersion(context.Context, uint64) error         { return nil }
func (h *recordingHandler) TakeLoad() load.Sample                             { return load.Sample{} }
func (h *recordingHandler) LoadSummary() (*load.Summary, error)               { return &load.Summary{}, nil }
func (h *recordingHandler) Compare(string) topology.Checksums                 { return nil }
func (h *recordingHandler) Identity() Identity                                { return Identity{NodeID: "node-1"} }

// FuzzPreamble checks that the port accepts a stream exactly when its preamble has a known kind,
// this cluster's tag and version 1. The consumer must receive the remaining bytes unchanged.
func FuzzPreamble(f *testing.F) {
	p, err := Listen(Config{
		Network: nullNetwork{}, Addr: "h:1", ClusterID: "cluster", Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		f.Fatal(err)
	}
	for _, k := range []Kind{Raft, Calls, Link, Lease, App, 'x'} {
		f.Add(append(p.preamble(k), "what follows"...))
	}
	other := clusterTag("another")
	f.Add(slices.Concat([]byte{byte(Raft)}, other[:], []byte{protocolVersion}))
	f.Add(slices.Concat([]byte{byte(Raft)}, p.tag[:], []byte{protocolVersion + 1}))
	f.Add([]byte("GET / HTTP/1.1\r\n\r\n"))
	f.Add([]byte{byte(Raft)})
	f.Fuzz(func(t *testing.T, b []byte) {
		near, far := net.Pipe()
		sent := make(chan struct{})
		go func() {
			defer close(sent)
			var reader sync.WaitGroup
			reader.Go(func() { _, _ = io.Copy(io.Discard, far) }) // receives the refusal of a version
			_, _ = far.Write(b)                                   // fails if the port rejects the stream
			_ = far.Close()
			reader.Wait()
		}()
		p.dispatch(&stream{Conn: near, release: func() {}})
		wantAccepted := len(b) > 0 && p.streams[Kind(b[0])] != nil && bytes.HasPrefix(b, p.preamble(Kind(b[0])))
		got := false
		for kind, s := range p.streams {
			select {
			case c := <-s.conns:
				got = true
				rest, err := io.ReadAll(c)
				_ = c.Close()
				if err != nil || kind != Kind(b[0]) || !bytes.Equal(rest, b[preambleBytes:]) {
					t.Errorf("input %q: got kind %s, data %q, error %v", b, kind, rest, err)
				}
			default:
			}
		}
		if got != wantAccepted {
			t.Errorf("%q: accepted %v, want %v", b, got, wantAccepted)
		}
		<-sent
	})
}

// FuzzCalls sends arbitrary requests to the RPC server. Each must get a well-formed result or error. An
// entry that reaches the handler must survive a round trip through the log encoding.
func FuzzCalls(f *testing.F) {
	p, err := Listen(Config{
		Network: nullNetwork{}, Addr: "h:1", ClusterID: "cluster", Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		f.Fatal(err)
	}
	entry, err := fsm.EncodeEntry(fsm.Entry{
		ID: "e", Commands: []fsm.Command{fsm.SetWeight{Node: "n", Weight: 2}},
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(methodPropose, fmt.Appendf(nil, `{"format":%d,"entry":%s}`, entry[0], entry[1:]))
	f.Add(methodPropose, []byte(`{"format":2}`))
	f.Add(methodPropose, []byte("\x01\x8e"))
	f.Add(methodCrash, []byte(`{"uuid":"u","incarnation":3,"witness":"w"}`))
	f.Add(methodCrash, []byte(`{"uuid":7}`))
	f.Add(methodCrash, []byte(`{"":"","00":1,"0`))
	f.Add(methodCrash, []byte(`{}`))
	f.Add(methodWait, []byte("7"))
	f.Add(methodWait, []byte("-1"))
	f.Add(methodIdentity, []byte(`"load"`))
	f.Add(methodServing, []byte(`{"version":7,"partitions":[0,1]}`))
	f.Add(methodFailover, []byte(`{"node":"n","version":7}`))
	f.Add("\x93", []byte{})
	h := &recordingHandler{}
	s := NewServer(p, h, slog.New(slog.DiscardHandler))
	f.Fuzz(func(t *testing.T, method string, body []byte) {
		h.entries = nil
		request := callRequest{Method: method, Argument: body}
		response := s.respond(t.Context(), request)
		fuzz.CheckAllocations(t, len(method)+len(body), 250, func() { s.respond(t.Context(), request) })
		if _, err := json.Marshal(response); err != nil {
			t.Errorf("%q %q: the response is not valid JSON: %v", method, body, err)
		}
		// The handler never fails, so only the request can be at fault. A panic would have another kind.
		if e := response.Error; e != nil && (e.Message == "" || !errors.Is(decodeError(*e), topology.ErrInvalid)) {
			t.Errorf("%q %q: got %+v, want ErrInvalid", method, body, e)
		}
		for _, e := range h.entries {
			b, err := fsm.EncodeEntry(e)
			if err != nil {
				t.Fatalf("cannot encode the entry proposed by %q: %v", body, err)
			}
			if again, err := fsm.DecodeEntry(b); err != nil || !reflect.DeepEqual(again, e) {
				t.Errorf("%q: round trip of %+v = %+v, %v", body, e, again, err)
			}
		}
	})
}

// FuzzDecodeError checks that every error response decodes to an error, and that the error keeps its
// kind and its leader address when it is forwarded.
func FuzzDecodeError(f *testing.F) {
	for _, err := range []error{
		&fsm.NotLeaderError{Leader: "h:1"}, topology.ErrConflict, topology.ErrUnknown, topology.ErrInvalid,
		context.Canceled, errors.New("disk full"),
	} {
		b, _ := json.Marshal(encodeError(err))
		f.Add(b)
	}
	f.Add([]byte(`{"index":7,"outcomes":[{"kind":"changed"},{"reason":"already so"}]}`))
	f.Add([]byte(`{"node_id":"n","uuid":"u","incarnation":1,"gossip_addr":"h:1","leader":"h:2","version":9}`))
	f.Add([]byte(`{"kind":7}`))
	f.Add([]byte(`<html>`))
	f.Fuzz(func(t *testing.T, b []byte) {
		var received, resent wireError
		if json.Unmarshal(b, &received) != nil {
			return
		}
		err := decodeError(received)
		fuzz.CheckAllocations(t, len(b), 64, func() { _ = decodeError(received) })
		if err == nil {
			t.Fatalf("decodeError(%q) = nil, want an error", b)
		}
		encoded, marshalErr := json.Marshal(encodeError(err))
		if err := errors.Join(marshalErr, json.Unmarshal(encoded, &resent)); err != nil {
			t.Fatal(err)
		}
		again := decodeError(resent)
		for _, sentinel := range []error{
			topology.ErrUnavailable, topology.ErrUnknown, topology.ErrInvalid, topology.ErrNotFound,
			topology.ErrConflict, topology.ErrNotPrimary,
		} {
			if errors.Is(err, sentinel) != errors.Is(again, sentinel) {
				t.Errorf("%q: %v became %v", b, err, again)
			}
		}
		var original, forwarded *fsm.NotLeaderError
		if errors.As(err, &original) &&
			(!errors.As(again, &forwarded) || strings.ToValidUTF8(original.Leader, "\ufffd") != forwarded.Leader) {
			t.Errorf("%q: forwarded error lost the leader address: %v", b, again)
		}
	})
}

func (*recordingHandler) WaitServing(context.Context, ServingRequest) error { return nil }

func (*recordingHandler) FailoverHistory() []failover.Failover { return nil }

func (*recordingHandler) FailoverTiming(context.Context, failover.ID) (failover.Timing, error) {
	return failover.Timing{}, nil
}

func TestServer_RefusesAProposalOfVersion11(t *testing.T) {
	t.Parallel()
	logger := slog.New(slog.DiscardHandler)
	p, err := Listen(Config{Network: nullNetwork{}, Addr: "h:1", ClusterID: "cluster", Logger: logger})
	if err != nil {
		t.Fatal(err)
	}
	for format, wantAccepted := range map[byte]bool{11: false, 13: true} {
		h := &recordingHandler{}
		body, _ := json.Marshal(proposal{Format: format, Entry: []byte(`{"commands":[]}`)})
		response := NewServer(p, h, logger).respond(t.Context(), callRequest{Method: methodPropose, Argument: body})
		if (len(h.entries) == 1) != wantAccepted || (response.Error == nil) != wantAccepted {
			t.Errorf("format %d: got %+v and %d entries, want accepted: %v",
				format, response.Error, len(h.entries), wantAccepted)
		}
	}
}

func (*recordingHandler) IsReplaced(Registration) bool { return false }
