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

// chromium controls a real browser through the DevTools protocol, over pipes. It is not safe for
// concurrent use.
type chromium struct {
	t     *testing.T
	cmd   *exec.Cmd
	in    *os.File
	out   *bufio.Reader
	calls int // number of calls so far, which is also the ID of the latest request
}

// newChromium starts a headless browser. It skips the test without -screenshots, or if Chromium is not
// installed.
func newChromium(t *testing.T) *chromium {
	t.Helper()
	if *screenshots == "" {
		t.Skip("browser tests need an idle CPU: run them with \"scripts/test.sh page\"")
	}
	path, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("chromium is not installed (apt-get install chromium)")
	}
	var pipes [4]*os.File // read and write ends of the command pipe, then of the response pipe
	for i := 0; i < 4; i += 2 {
		pipes[i], pipes[i+1], err = os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
	}
	browser := &chromium{t: t, in: pipes[1], out: bufio.NewReaderSize(pipes[2], 1<<20)}
	browser.cmd = exec.Command(path, "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
		"--no-first-run", "--hide-scrollbars", "--ignore-certificate-errors",
		"--disable-background-networking", "--user-data-dir="+t.TempDir(), "--remote-debugging-pipe", "about:blank")
	browser.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that a test can suspend all browser processes
	browser.cmd.ExtraFiles = []*os.File{pipes[0], pipes[3]}
	if err := browser.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	_, _ = pipes[0].Close(), pipes[3].Close()
	t.Cleanup(func() {
		browser.call("", "Browser.close", nil, nil)
		_ = browser.cmd.Wait()
		_, _ = pipes[1].Close(), pipes[2].Close()
	})
	return browser
}

// call invokes a DevTools method and decodes the response into result, unless result is nil. It kills
// the browser if there is no response within 3 minutes.
func (browser *chromium) call(session, method string, params map[string]any, result any) {
	browser.t.Helper()
	browser.calls++
	message := map[string]any{"id": browser.calls, "method": method, "params": params}
	if session != "" {
		message["sessionId"] = session
	}
	request, err := json.Marshal(message)
	if err != nil {
		browser.t.Fatal(err)
	}
	watchdog := time.AfterFunc(3*time.Minute, func() { _ = browser.cmd.Process.Kill() })
	defer watchdog.Stop()
	if _, err := browser.in.Write(append(request, 0)); err != nil {
		browser.t.Fatalf("%s: %v", method, err)
	}
	for {
		text, err := browser.out.ReadBytes(0)
		if err != nil {
			browser.t.Fatalf("%s: the browser exited or did not respond: %v", method, err)
		}
		var response struct {
			ID            int
			Result, Error json.RawMessage
		}
		if err := json.Unmarshal(text[:len(text)-1], &response); err != nil {
			browser.t.Fatal(err)
		}
		if response.ID != browser.calls {
			continue // an event
		}
		if response.Error != nil {
			browser.t.Fatalf("%s: %s", method, response.Error)
		}
		if result != nil {
			if err := json.Unmarshal(response.Result, result); err != nil {
				browser.t.Fatal(err)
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

// open opens url in a new foreground tab.
func (browser *chromium) open(url string) tab {
	browser.t.Helper()
	var target struct{ TargetID string }
	browser.call("", "Target.createTarget", map[string]any{"url": "about:blank"}, &target)
	var attached struct{ SessionID string }
	browser.call("", "Target.attachToTarget", map[string]any{"targetId": target.TargetID, "flatten": true}, &attached)
	browser.call(attached.SessionID, "Emulation.setDeviceMetricsOverride", map[string]any{
		"width": 1440, "height": 1280, "deviceScaleFactor": 1, "mobile": false,
	}, nil)
	browser.call(attached.SessionID, "Page.enable", nil, nil)
	browser.call(attached.SessionID, "Page.addScriptToEvaluateOnNewDocument", map[string]any{"source": `
		addEventListener("error", e => window.uncaught ||= e.error.stack);
		addEventListener("unhandledrejection", e => window.uncaught ||= e.reason.stack);`}, nil)
	browser.call(attached.SessionID, "Page.navigate", map[string]any{"url": url}, nil)
	return tab{browser, attached.SessionID}
}

// show brings the tab to the front, which makes the page visible.
func (page tab) show() {
	page.t.Helper()
	page.call(page.session, "Page.bringToFront", nil, nil)
}

// eval evaluates a JavaScript expression and returns its value as text. It awaits promises.
func (page tab) eval(expression string) string {
	page.t.Helper()
	var out struct {
		Result           struct{ Value any }
		ExceptionDetails json.RawMessage
	}
	page.call(page.session, "Runtime.evaluate", map[string]any{
		"expression": expression, "returnByValue": true, "awaitPromise": true,
	}, &out)
	if out.ExceptionDetails != nil {
		page.t.Fatalf("%s: %s", expression, out.ExceptionDetails)
	}
	return fmt.Sprint(out.Result.Value)
}

// await waits up to 2 minutes for a JavaScript condition to become true in the page. It fails the test if a
// script of the page has thrown an exception.
func (page tab) await(condition string) {
	page.t.Helper()
	got := page.eval(`new Promise(done => {
		const end = Date.now() + 120000;
		const holds = () => { try { return ` + condition + ` } catch { return false } }; // throws while loading
		const poll = () => window.uncaught ? done(window.uncaught) : holds() ? done("") :
			Date.now() > end ? done(document.body.innerText.slice(0, 400)) : setTimeout(poll, 50);
		poll();
	})`)
	if got != "" {
		page.t.Fatalf("waiting for %s; the exception or the page text:\n%s", condition, got)
	}
}
