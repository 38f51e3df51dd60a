//go:build unix

package http

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"
)

// chromium is a real browser, driven by the DevTools protocol over pipes. It belongs to
// one goroutine.
type chromium struct {
	t     *testing.T
	cmd   *exec.Cmd
	in    *os.File
	out   *bufio.Reader
	calls int
}

// newChromium starts one, or skips the test where there is none.
func newChromium(t *testing.T) *chromium {
	t.Helper()
	if *screenshot == "" {
		t.Skip("make page runs this, alone: a real browser wants a processor")
	}
	path, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("not tested: there is no chromium (apt-get install chromium)")
	}
	var pipes [4]*os.File // its commands, read and written, and its answers
	for i := 0; i < 4; i += 2 {
		if pipes[i], pipes[i+1], err = os.Pipe(); err != nil {
			t.Fatal(err)
		}
	}
	b := &chromium{t: t, in: pipes[1], out: bufio.NewReaderSize(pipes[2], 1<<20)}
	b.cmd = exec.Command(path, "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
		"--no-first-run", "--ignore-certificate-errors",
		"--disable-background-networking", "--user-data-dir="+t.TempDir(), "--remote-debugging-pipe", "about:blank")
	b.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // its processes sleep together
	b.cmd.ExtraFiles = []*os.File{pipes[0], pipes[3]}
	if err := b.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	_, _ = pipes[0].Close(), pipes[3].Close()
	t.Cleanup(func() {
		b.call("", "Browser.close", nil, nil)
		_ = b.cmd.Wait()
		_, _ = pipes[1].Close(), pipes[2].Close()
	})
	return b
}

// call waits for the answer, for 30 s at most.
func (b *chromium) call(session, method string, params map[string]any, result any) {
	b.t.Helper()
	b.calls++
	ask, err := json.Marshal(map[string]any{"id": b.calls, "sessionId": session, "method": method, "params": params})
	if session == "" {
		ask, err = json.Marshal(map[string]any{"id": b.calls, "method": method, "params": params})
	}
	if err != nil {
		b.t.Fatal(err)
	}
	late := time.AfterFunc(30*time.Second, func() { _ = b.cmd.Process.Kill() })
	defer late.Stop()
	if _, err := b.in.Write(append(ask, 0)); err != nil {
		b.t.Fatalf("%s: %v", method, err)
	}
	for {
		text, err := b.out.ReadBytes(0)
		if err != nil {
			b.t.Fatalf("%s: the browser has ended, or did not answer: %v", method, err)
		}
		var answer struct {
			ID            int
			Result, Error json.RawMessage
		}
		if err := json.Unmarshal(text[:len(text)-1], &answer); err != nil {
			b.t.Fatal(err)
		}
		if answer.ID != b.calls {
			continue // an event
		}
		if answer.Error != nil {
			b.t.Fatalf("%s: %s", method, answer.Error)
		}
		if result != nil {
			if err := json.Unmarshal(answer.Result, result); err != nil {
				b.t.Fatal(err)
			}
		}
		return
	}
}

// tab is one page of a browser.
type tab struct {
	*chromium
	session string
}

// open opens a page in front of all others.
func (b *chromium) open(url string) tab {
	b.t.Helper()
	var target struct{ TargetID string }
	b.call("", "Target.createTarget", map[string]any{"url": "about:blank"}, &target)
	var attached struct{ SessionID string }
	b.call("", "Target.attachToTarget", map[string]any{"targetId": target.TargetID, "flatten": true}, &attached)
	b.call(attached.SessionID, "Emulation.setDeviceMetricsOverride", map[string]any{
		"width": 1440, "height": 1280, "deviceScaleFactor": 1, "mobile": false,
	}, nil)
	b.call(attached.SessionID, "Page.navigate", map[string]any{"url": url}, nil)
	return tab{b, attached.SessionID}
}

// show brings the tab to the front, as somebody does who looks at it.
func (p tab) show() { p.t.Helper(); p.call(p.session, "Page.bringToFront", nil, nil) }

// eval returns what an expression comes to; a promise is waited for.
func (p tab) eval(expression string) string {
	p.t.Helper()
	var out struct {
		Result           struct{ Value any }
		ExceptionDetails json.RawMessage
	}
	p.call(p.session, "Runtime.evaluate", map[string]any{
		"expression": expression, "returnByValue": true, "awaitPromise": true,
	}, &out)
	if out.ExceptionDetails != nil {
		p.t.Fatalf("%s: %s", expression, out.ExceptionDetails)
	}
	return fmt.Sprint(out.Result.Value)
}

// await waits until a condition holds in the page, for 20 s at most.
func (p tab) await(condition string) {
	p.t.Helper()
	got := p.eval(`new Promise(done => {
		const end = Date.now() + 20000;
		const holds = () => { try { return ` + condition + ` } catch { return false } }; // before the page is there
		const look = () => holds() ? done("") : Date.now() > end ? done(document.body.innerText.slice(0, 400)) : setTimeout(look, 50);
		look();
	})`)
	if got != "" {
		p.t.Fatalf("still not %s; the page says:\n%s", condition, got)
	}
}
