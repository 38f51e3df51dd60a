package peer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/skshohagmiah/clusterkit/internal/control/failover"
	"github.com/skshohagmiah/clusterkit/internal/control/fsm"
	"github.com/skshohagmiah/clusterkit/internal/control/topology"
	"github.com/skshohagmiah/clusterkit/internal/load"
	"github.com/skshohagmiah/clusterkit/internal/testutil/fuzz"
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
func (h *recordingHandler) Crash(context.Context, fsm.CrashReport) error { return nil }
func (h *recordingHandler) WaitVersion(context.Context, uint64) error    { return nil }
func (h *recordingHandler) TakeLoad() load.Sample                        { return load.Sample{} }
func (h *recordingHandler) LoadSummary() (*load.Summary, error)          { return &load.Summary{}, nil }
func (h *recordingHandler) Identity() Identity                           { return Identity{NodeID: "node-1"} }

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
	f.Add("POST", pathPropose, "", entry)
	f.Add("POST", pathPropose, "", []byte{2})
	f.Add("POST", pathCrash, "", []byte(`{"uuid":"u","incarnation":3,"witness":"w"}`))
	f.Add("POST", pathCrash, "", []byte(`{"uuid":7}`))
	f.Add("POST", pathCrash, "", []byte(`{}`))
	f.Add("GET", pathWait, "version=7", []byte{})
	f.Add("GET", pathWait, "version=-1", []byte{})
	f.Add("POST", pathIdentity, "", []byte("load"))
	f.Add("POST", pathServing, "", []byte(`{"version":7,"partitions":[0,1]}`))
	f.Add("POST", pathFailover, "", []byte(`{"node":"n","version":7}`))
	f.Add("GET", "/", "%zz", []byte{})
	h := &recordingHandler{}
	s := NewServer(p, h, slog.New(slog.DiscardHandler))
	f.Fuzz(func(t *testing.T, method, path, query string, body []byte) {
		if _, err := http.NewRequest(method, "http://h", nil); err != nil {
			return
		}
		h.entries = nil
		send := func() *httptest.ResponseRecorder {
			r := httptest.NewRequest(method, "http://h", bytes.NewReader(body))
			r.URL.Path, r.URL.RawQuery = path, query
			w := httptest.NewRecorder()
			s.http.Handler.ServeHTTP(w, r)
			return w
		}
		w := send()
		fuzz.CheckAllocations(t, len(path)+len(query)+len(body), 250, func() { send() })
		switch w.Code {
		case http.StatusOK:
			if !json.Valid(w.Body.Bytes()) {
				t.Errorf("%s %q %q: response is not valid JSON: %q", method, path, body, w.Body)
			}
		case http.StatusConflict:
			var e wireError
			err := json.Unmarshal(w.Body.Bytes(), &e)
			if err != nil || (e.Kind != "" && e.Kind.Err() == nil) || e.Message == "" {
				t.Errorf("%s %q %q: malformed error response %q", method, path, body, w.Body)
			}
			if path == pathPropose && len(h.entries) == 0 &&
				!errors.Is(decodeError(w.Body.Bytes()), topology.ErrInvalid) {
				t.Errorf("undecodable proposal %q: got %q, want ErrInvalid", body, w.Body)
			}
		case http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusMovedPermanently,
			http.StatusTemporaryRedirect, http.StatusBadRequest:
		default:
			t.Errorf("%s %q %q: unexpected status %d with body %q", method, path, body, w.Code, w.Body)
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
		err := decodeError(b)
		fuzz.CheckAllocations(t, len(b), 64, func() { _ = decodeError(b) })
		if err == nil {
			t.Fatalf("decodeError(%q) = nil, want an error", b)
		}
		encoded, marshalErr := json.Marshal(encodeError(err))
		if marshalErr != nil {
			t.Fatal(marshalErr)
		}
		again := decodeError(encoded)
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

func (*recordingHandler) FailoverTiming(context.Context, failover.ID) (failover.Timing, error) {
	return failover.Timing{}, nil
}
