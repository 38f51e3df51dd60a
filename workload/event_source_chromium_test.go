//go:build linux && chromium

package workload_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/workload"
)

// eventSourcePage reports what happens to its stream.
const eventSourcePage = `<!doctype html><script>
const source = new EventSource("/events");
const report = text => fetch("/report", {method: "POST", body: text});
source.onmessage = event => report(event.data);
source.onerror = () => report(source.readyState === EventSource.CLOSED ? "closed permanently" : "reconnecting");
</script>`

// The page opens before its node has started, so the route has no owner. "scripts/test.sh browser" runs this test.
func TestRoute_ChromiumReconnectsAnEventSource(t *testing.T) {
	node, err := clusterkit.NewClusterKit(clusterkit.Options{
		NodeID: "node-1", HTTPAddr: "127.0.0.1:0", RaftAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
		DataDir: t.TempDir(), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	reports := make(chan string, 100)
	mux := http.NewServeMux()
	mux.HandleFunc("/{$}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, eventSourcePage) })
	mux.HandleFunc("/report", func(_ http.ResponseWriter, r *http.Request) {
		text, _ := io.ReadAll(r.Body)
		reports <- string(text)
	})
	mux.Handle("/events", workload.Route(node, "events", func(*http.Request) string { return "lobby" },
		http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/event-stream")
			fmt.Fprint(w, "data: hello\n\n")
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
		})))
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	openInChromium(t, server.URL)

	next := func() string {
		select {
		case report := <-reports:
			return report
		case <-time.After(2 * time.Minute):
			return "nothing"
		}
	}
	if got := next(); got != "reconnecting" {
		t.Fatalf("without an owner, the page reports %q, want that it reconnects", got)
	}
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Stop() })
	got := next()
	for i := 0; i < 10 && got == "reconnecting"; i++ {
		got = next()
	}
	if got != "hello" {
		t.Errorf("with an owner, the page reports %q, want the handler's event", got)
	}
}

// openInChromium shows a page until the test ends. The browser can reach only this machine.
func openInChromium(t *testing.T, url string) {
	ctx, cancel := context.WithCancel(t.Context())
	browser := exec.CommandContext(ctx, "chromium", "--headless", "--no-sandbox", "--disable-gpu",
		"--disable-dev-shm-usage", "--no-first-run", "--disable-background-networking", "--no-proxy-server",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--remote-debugging-port=0",
		"--user-data-dir="+t.TempDir(), url)
	browser.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	browser.Cancel = func() error { return syscall.Kill(-browser.Process.Pid, syscall.SIGKILL) }
	t.Cleanup(func() {
		cancel()
		_ = browser.Wait() // It was killed.
	})
	if err := browser.Start(); err != nil {
		t.Fatalf("%v (the test needs the package chromium)", err)
	}
}
