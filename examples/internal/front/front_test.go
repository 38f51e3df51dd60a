package front_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/examples/internal/front"
	"github.com/valyala/fasthttp"
)

// start serves /fast by fasthttp and the rest by h, and returns what stops it.
func start(
	t *testing.T, h http.HandlerFunc, fast func(*fasthttp.RequestCtx),
) (addr string, stop func(within time.Duration) error) {
	t.Helper()
	s := front.New(h, func(c *fasthttp.RequestCtx) bool {
		if string(c.Path()) != "/fast" {
			return false
		}
		fast(c)
		return true
	}, nil, slog.New(slog.DiscardHandler))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var serving sync.WaitGroup
	var served error
	serving.Go(func() { served = s.Serve(l) })
	return l.Addr().String(), func(within time.Duration) error {
		ctx, cancel := context.WithTimeout(context.Background(), within)
		defer cancel()
		err := s.Shutdown(ctx)
		if err != nil {
			err = errors.Join(err, s.Close())
		}
		serving.Wait()
		return errors.Join(err, served)
	}
}

// TestAnUpgradeGetsTheConnectionAndAllThatWasRead upgrades a connection that
// has been answered by fasthttp before, with bytes for the new protocol right
// behind the request.
func TestAnUpgradeGetsTheConnectionAndAllThatWasRead(t *testing.T) {
	t.Parallel()
	var echoing sync.WaitGroup
	addr, stop := start(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "echo" || r.Header.Get("Kv-To") != "me" || r.RemoteAddr == "" {
			t.Errorf("the request came as %v from %q", r.Header, r.RemoteAddr)
		}
		conn, rw, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		echoing.Go(func() {
			defer func() { _ = conn.Close() }()
			_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+
				"echo\r\n\r\n")
			_, _ = io.Copy(conn, rw)
		})
	}, func(c *fasthttp.RequestCtx) { c.SetBodyString("fast") })
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		t.Fatal(err)
	}
	early := strings.Repeat("early ", 100)
	_, _ = fmt.Fprintf(conn, "GET /fast HTTP/1.1\r\nHost: localhost\r\n\r\nGET /up HTTP/1.1\r\nHost: "+
		"localhost\r\nConnection: Upgrade\r\nUpgrade: echo\r\nKv-To: me\r\n\r\n%s", early)
	r := bufio.NewReader(conn)
	for _, want := range []int{200, 101} {
		resp, err := http.ReadResponse(r, nil)
		if err != nil {
			t.Fatal(err)
		}
		if resp.StatusCode != want {
			t.Fatalf("status %d, want %d", resp.StatusCode, want)
		}
		if want == 200 {
			if _, err := io.Copy(io.Discard, resp.Body); err != nil {
				t.Fatal(err)
			}
		}
	}
	_, _ = io.WriteString(conn, "late")
	b := make([]byte, len(early)+len("late"))
	if _, err := io.ReadFull(r, b); err != nil || string(b) != early+"late" {
		t.Errorf("echoed %q, %v", b, err)
	}
	_ = conn.Close()
	echoing.Wait()
	if err := stop(10 * time.Second); err != nil {
		t.Error(err)
	}
}

// TestShutdownWaitsForAnswers stops the server while both ways are answering.
func TestShutdownWaitsForAnswers(t *testing.T) {
	t.Parallel()
	var asked sync.WaitGroup
	asked.Add(2)
	release := make(chan struct{})
	hold := func() {
		asked.Done()
		<-release
	}
	addr, stop := start(t, func(http.ResponseWriter, *http.Request) { hold() }, func(*fasthttp.RequestCtx) { hold() })
	var clients sync.WaitGroup
	for _, path := range []string{"/fast", "/slow"} {
		clients.Go(func() {
			resp, err := http.Get("http://" + addr + path)
			if err != nil {
				t.Errorf("%s: %v", path, err)
				return
			}
			if err := resp.Body.Close(); err != nil || resp.StatusCode != 200 {
				t.Errorf("%s: %v, %v", path, resp.StatusCode, err)
			}
		})
	}
	asked.Wait()
	stopped := make(chan error, 1)
	clients.Go(func() { stopped <- stop(20 * time.Second) })
	for { // until nobody is let in any more
		c, err := net.Dial("tcp", addr)
		if err != nil {
			break
		}
		_ = c.Close()
	}
	select {
	case err := <-stopped:
		t.Errorf("stopped while two requests were being answered: %v", err)
	default:
	}
	close(release)
	clients.Wait()
	if err := <-stopped; err != nil {
		t.Error(err)
	}
}

// TestPagesOfOtherSitesChangeNothing, nor do they read by a name of their own,
// whichever of the two servers would answer.
func TestPagesOfOtherSitesChangeNothing(t *testing.T) {
	t.Parallel()
	addr, stop := start(t, func(http.ResponseWriter, *http.Request) {}, func(*fasthttp.RequestCtx) {})
	for _, c := range []struct {
		method, host, header, value string
		want                        int
	}{
		{"POST", addr, "", "", 200},
		{"POST", addr, "Origin", "http://" + addr, 200},
		{"POST", addr, "Origin", "https://page.example", 403},
		{"POST", addr, "Sec-Fetch-Site", "cross-site", 403},
		{"GET", addr, "Sec-Fetch-Site", "cross-site", 200},
		{"GET", "page.example", "", "", 421},
		{"POST", "page.example", "Origin", "http://page.example", 421},
	} {
		for _, path := range []string{"/fast", "/slow"} {
			r, err := http.NewRequestWithContext(t.Context(), c.method, "http://"+addr+path, nil)
			if err != nil {
				t.Fatal(err)
			}
			r.Host = c.host
			if c.header != "" {
				r.Header.Set(c.header, c.value)
			}
			resp, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			if _ = resp.Body.Close(); resp.StatusCode != c.want {
				t.Errorf("%s %+v: %s", path, c, resp.Status)
			}
		}
	}
	if err := stop(10 * time.Second); err != nil {
		t.Error(err)
	}
}

// TestABodyIsNoRequest sends, in pieces, a body that reads like another request.
func TestABodyIsNoRequest(t *testing.T) {
	t.Parallel()
	const inside = "0\r\n\r\nGET /inside HTTP/1.1\r\nHost: localhost\r\n\r\n"
	addr, stop := start(t, func(w http.ResponseWriter, r *http.Request) {
		if b, err := io.ReadAll(r.Body); r.URL.Path != "/slow" || string(b) != inside || err != nil {
			t.Errorf("%s was asked with %q, %v", r.URL.Path, b, err)
		}
	}, func(*fasthttp.RequestCtx) {})
	for _, method := range []string{"POST", "GET"} {
		// of no known length
		r, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+"/slow",
			io.MultiReader(strings.NewReader(inside)))
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
	}
	if err := stop(10 * time.Second); err != nil {
		t.Error(err)
	}
}

// TestTwoParsersSeeOneRequest: what is unusual about a request's length is refused, or
// means the same to both servers. Nobody is answered what stands inside of another request,
// and everybody what comes behind it.
func TestTwoParsersSeeOneRequest(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	asked := make(map[string]int)
	count := func(path string) {
		mu.Lock()
		defer mu.Unlock()
		asked[path]++
	}
	addr, stop := start(t, func(_ http.ResponseWriter, r *http.Request) { count(r.URL.Path) },
		func(c *fasthttp.RequestCtx) { count(string(c.Path())) })
	const inside = "GET /inside HTTP/1.1\r\nHost: localhost\r\n\r\n"
	chunked := fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", len(inside), inside)
	length := fmt.Sprint(len(inside))
	for _, path := range []string{"/fast", "/slow"} {
		for _, method := range []string{"GET", "POST", "HEAD", "PUT"} {
			for header, body := range map[string]string{
				"Content-Length: " + length: inside, "content-length:\t" + length: inside,
				"Content-Length : " + length: inside, "Content-Length: +" + length: inside,
				"X: a\nContent-Length: " + length: inside, "Content-Length: 0\r\nContent-Length: " + length: inside,
				"Transfer-Encoding: chunked": chunked, "Transfer-Encoding: CHUNKED": chunked,
				"Transfer-Encoding: gzip, chunked": chunked,
				"Transfer-Encoding:\r\n chunked":   chunked, "Transfer-Encoding: \x0bchunked": chunked,
				"Transfer-Encoding: other":                                         inside,
				"Transfer-Encoding: chunked\r\nContent-Length: 4":                  chunked,
				"Connection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: " + length: inside,
			} {
				conn, err := net.Dial("tcp", addr)
				if err != nil {
					t.Fatal(err)
				}
				if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
					t.Fatal(err)
				}
				_, _ = io.WriteString(conn, method+" "+path+" HTTP/1.1\r\nHost: localhost\r\n"+header+"\r\n\r\n"+body+
					"GET /last HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n") // it may be closed already
				_, _ = io.Copy(io.Discard, conn)
				_ = conn.Close()
				mu.Lock()
				behind := asked["/last"]
				if strings.Contains(header, "chunked\r\nContent-Length") {
					behind = asked[path] // who sends two lengths is answered, and hung up on
				}
				if asked["/inside"] > 0 || asked[path] != behind {
					t.Errorf("%s %s with %q: asked were %v", method, path, header, asked)
				}
				clear(asked)
				mu.Unlock()
			}
		}
	}
	if err := stop(10 * time.Second); err != nil {
		t.Error(err)
	}
}
