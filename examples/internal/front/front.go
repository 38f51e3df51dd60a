// Package front serves one address by two HTTP servers: fasthttp answers the
// few requests that there are very many of, and net/http everything else.
//
//	listener ──▶ fasthttp ──▶ Fast: answered? ──no──▶ the connection and what was
//	                                                  read of it go to net/http,
//	                                                  and stay there, but for
//	                                                  requests that have a body
//
// So a connection that is upgraded, streams or asks for anything unusual is one
// of net/http like any other, and a client that asks for the common things
// never meets it. What a page of another site makes a browser ask is refused.
package front

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/browser"
	"github.com/skshohagmiah/clusterkit/internal/certs"
	"github.com/skshohagmiah/clusterkit/internal/layers"
	"github.com/skshohagmiah/clusterkit/internal/strangers"
	"github.com/valyala/fasthttp"
	"github.com/valyala/fasthttp/fasthttpadaptor"
)

const (
	// headWithin bounds the headers of a request, allWithin the whole, and
	// writeWithin an answer; idleWithin is how long a connection is kept.
	headWithin  = 5 * time.Second
	allWithin   = 30 * time.Second
	writeWithin = 30 * time.Second
	idleWithin  = time.Minute
)

// noBody is fasthttp's ContentLength of a request that has no body.
const noBody = -2

// Fast answers a request, or returns false and has done nothing.
type Fast func(*fasthttp.RequestCtx) bool

// Server is the two servers. Make it with New.
type Server struct {
	fast  *fasthttp.Server
	whole fasthttp.RequestHandler // answers a request that has a body as slow would
	slow  *http.Server
	over  *handed
	pages *browser.Guard
}

// New returns a server of a handler, before which fast is asked; limits, if it
// is not nil, may set what the fasthttp server allows. names are those by which
// the server is asked, besides addresses, localhost and the machine's name.
func New(h http.Handler, fast Fast, limits func(*fasthttp.Server), logger *slog.Logger, names ...string) *Server {
	errorLog := slog.NewLogLogger(logger.Handler(), slog.LevelDebug)
	pages := browser.New(names...)
	s := &Server{
		pages: pages,
		slow: &http.Server{
			Handler: sameSite(pages, h), ReadHeaderTimeout: headWithin, ReadTimeout: allWithin,
			IdleTimeout: idleWithin, ErrorLog: errorLog,
			ConnContext: connContext,
		},
		over: &handed{conns: make(chan net.Conn), closed: make(chan struct{})},
	}
	if fast == nil {
		return s
	}
	s.whole = fasthttpadaptor.NewFastHTTPHandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := r.Context().(*fasthttp.RequestCtx)
		s.slow.Handler.ServeHTTP(w, keepable(r).WithContext(connContext(c, c.Conn())))
	})
	s.fast = &fasthttp.Server{
		Handler:     func(c *fasthttp.RequestCtx) { s.serve(c, fast) },
		ReadTimeout: headWithin, WriteTimeout: writeWithin, IdleTimeout: idleWithin,
		HeaderReceived: func(*fasthttp.RequestHeader) fasthttp.RequestConfig {
			return fasthttp.RequestConfig{ReadTimeout: allWithin}
		},
		NoDefaultServerHeader: true, NoDefaultContentType: true, DisablePreParseMultipartForm: true,
		DisableHeaderNamesNormalizing: false, KeepHijackedConns: true, CloseOnShutdown: true, Logger: errorLog,
	}
	if limits != nil {
		limits(s.fast)
	}
	return s
}

// connContext has requests know their connection.
func connContext(ctx context.Context, c net.Conn) context.Context {
	return certs.Context(strangers.Context(ctx, c), c)
}

// keepable returns a request whose strings a handler may keep, as it may those of
// net/http: fasthttp writes the next request where the last one was.
func keepable(r *http.Request) *http.Request {
	own := *r
	own.Method, own.Proto, own.Host, own.RequestURI = strings.Clone(r.Method), strings.Clone(r.Proto),
		strings.Clone(r.Host), strings.Clone(r.RequestURI)
	if u, err := url.ParseRequestURI(own.RequestURI); err == nil { // it was parsed before
		own.URL = u
	}
	own.Header = make(http.Header, len(r.Header))
	for name, values := range r.Header {
		for _, v := range values {
			own.Header[strings.Clone(name)] = append(own.Header[name], strings.Clone(v))
		}
	}
	return &own
}

// Serve serves until Shutdown or Close, and returns nil then, or what went
// wrong.
func (s *Server) Serve(l net.Listener) error {
	if s.fast == nil {
		return ended(s.slow.Serve(l))
	}
	s.over.addr = l.Addr()
	var slow sync.WaitGroup
	var slowErr error
	slow.Go(func() { slowErr = ended(s.slow.Serve(s.over)) })
	err := s.fast.Serve(l)
	if err != nil {
		err = errors.Join(err, s.slow.Close()) // otherwise it is being shut down
	}
	slow.Wait()
	return errors.Join(err, slowErr)
}

// Shutdown lets requests under way end, until ctx ends.
func (s *Server) Shutdown(ctx context.Context) error {
	var err error
	if s.fast != nil {
		err = s.fast.ShutdownWithContext(ctx)
	}
	return errors.Join(err, s.slow.Shutdown(ctx))
}

// Close ends net/http's connections at once. Those of fasthttp end with their
// next answer, which its limits bound.
func (s *Server) Close() error { return s.slow.Close() }

// ended returns nil for a server that was shut down.
func ended(err error) error {
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// sameSite answers what no page of another site has asked.
func sameSite(pages *browser.Guard, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch err := pages.Check(r, certs.State(r) != nil); {
		case errors.Is(err, browser.ErrHost):
			http.Error(w, err.Error()+": ask by an address or by localhost, or add the name to HTTP_NAMES",
				http.StatusMisdirectedRequest)
		case err != nil:
			http.Error(w, err.Error(), http.StatusForbidden)
		default:
			h.ServeHTTP(w, r)
		}
	})
}

// paged reports whether a page may have made the request: browsers say so.
func (s *Server) paged(h *fasthttp.RequestHeader) bool {
	return len(h.Peek("Origin")) > 0 || len(h.Peek("Sec-Fetch-Site")) > 0 || !s.pages.Knows(string(h.Host()))
}

// serve answers a request, or gives its connection away.
func (s *Server) serve(c *fasthttp.RequestCtx, fast Fast) {
	if !s.paged(&c.Request.Header) && fast(c) {
		if from := strangers.Of(c.Conn()); from != nil && c.ConnRequestNum() == 1 {
			from.Narrow()
		}
		return
	}
	if c.Request.Header.ContentLength() != noBody {
		// No second parser reads it, which could take what is inside for a request.
		s.whole(c)
		return
	}
	read := c.Request.Header.AppendBytes(nil)
	c.HijackSetNoResponse(true)
	accepted := c.Conn()
	c.Hijack(func(conn net.Conn) { s.over.give(layers.Unread(hijacked{conn, accepted}, read)) })
}

// hijacked is a connection that fasthttp gives away.
type hijacked struct {
	net.Conn
	accepted net.Conn // what lies below, which knows who is at the other end
}

// NetConn returns the connection below.
func (h hijacked) NetConn() net.Conn { return h.accepted }

// handed is the listener from which net/http takes the connections over.
type handed struct {
	addr   net.Addr
	conns  chan net.Conn
	once   sync.Once
	closed chan struct{}
}

func (h *handed) give(c net.Conn) {
	select {
	case h.conns <- c:
	case <-h.closed:
		_ = c.Close()
	}
}

// Accept implements net.Listener.
func (h *handed) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.closed:
		return nil, io.EOF
	}
}

// Close implements net.Listener.
func (h *handed) Close() error {
	h.once.Do(func() { close(h.closed) })
	return nil
}

// Addr implements net.Listener.
func (h *handed) Addr() net.Addr { return h.addr }
