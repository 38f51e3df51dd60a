package scenario

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"flag"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skshohagmiah/clusterkit/bench/command"
	"github.com/skshohagmiah/clusterkit/bench/system"
	"github.com/skshohagmiah/clusterkit/internal/lab/report"
	"github.com/skshohagmiah/clusterkit/internal/lab/workload"
)

// runInProcess runs the subcommand run with the given flags. Canceling ctx does what Ctrl-C does.
func runInProcess(ctx context.Context, t *testing.T, args ...string) (*report.Report, error) {
	t.Helper()
	flags := command.NewFlags(flag.NewFlagSet("run", flag.ContinueOnError), system.All())
	run := setUpRun(flags, workload.Kinds())
	must(t, flags.Parse(args))
	env := &command.Env{Report: report.New("bench"), Logf: t.Logf}
	return env.Report, run(ctx, env)
}

func checkFigures(t *testing.T, results *report.Report, load string, want map[string]float64) {
	t.Helper()
	for metric, figure := range want {
		if s := results.Find("service", load+metric); s == nil || s.Median() != figure {
			t.Errorf("%s: want %v:\n%s", metric, figure, results)
		}
	}
}

func TestRunURL_CountsEachOutcomeUntilAnInterrupt(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var received atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch received.Add(1) {
		case 3, 4:
			http.Error(w, "no owner", http.StatusServiceUnavailable)
		case 5:
			http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
		case 6:
			w.Header().Set("Content-Length", "10") // The body ends early.
		case 7:
			w.WriteHeader(http.StatusTooManyRequests)
		case 11:
			interrupt()
			<-r.Context().Done()
		}
	}))
	defer server.Close()
	results, err := runInProcess(ctx, t, "-url", server.URL, "-callers", "1,2", "-ok", "429", "-duration", "1h")
	must(t, err)
	must(t, results.FailedChecks())
	checkFigures(t, results, "GET, 1 caller: ", map[string]float64{
		"status 200": 5, "status 307": 1, "status 429": 1, "status 503": 2, "connection failed": 1, "failed": 4,
	})
	for _, want := range []string{"p99", "longest gap", "an interrupt ended", "error: status 503", "MISSED"} {
		if text := results.String(); !strings.Contains(text, want) || strings.Contains(text, "2 callers") {
			t.Errorf("want only the first load, with %q:\n%s", want, text)
		}
	}
}

func TestRunURL_SendsTheTemplateOverTLSPastAServerThatHangs(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var received atomic.Int64
	sound := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var body struct{ Series string }
		err := json.NewDecoder(r.Body).Decode(&body)
		got := fmt.Sprint(r.Method, "|", r.URL.Query().Get("s"), "|", r.Header.Get("X-Key"), "|", body.Series)
		if want := `PUT|a&"b/0|a&"b/0|a&"b/0`; err != nil || got != want {
			t.Errorf("got %s and error %v, want %s", got, err, want)
		}
		if received.Add(1) == 21 {
			interrupt()
			<-r.Context().Done()
		}
	}))
	sound.Config.ErrorLog = log.New(t.Output(), "", 0)
	sound.StartTLS()
	defer sound.Close()
	release := make(chan struct{})
	hanging := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-release }))
	defer hanging.Close()
	defer close(release)
	ca, headers := filepath.Join(t.TempDir(), "ca.pem"), filepath.Join(t.TempDir(), "headers")
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: sound.Certificate().Raw})
	must(t, os.WriteFile(ca, certificate, 0o600))
	must(t, os.WriteFile(headers, []byte("\uFEFFA: b\r\nX-Key: {key}\n"), 0o600))

	if _, err := runInProcess(ctx, t, "-url", sound.URL); err == nil || !strings.Contains(err.Error(), "with -ca") {
		t.Errorf("without the CA: got %v, want advice", err)
	}
	results, err := runInProcess(ctx, t, "-url", sound.URL+"?s={key}", "-url", hanging.URL, "-ca", ca, "-method", "PUT",
		"-header", "@"+headers, "-body", `{"series":"{key}"}`, "-key", `a&"b/{n}`, "-keys", "1", "-callers", "2",
		"-duration", "1h", "-timeout", "1h")
	must(t, err)
	checkFigures(t, results, "PUT, 2 callers: ", map[string]float64{"status 200": 20, "failed": 0})
	if err := results.FailedChecks(); err == nil || !strings.Contains(err.Error(), "URL 2") || len(results.Checks) > 1 {
		t.Errorf("got %v, want a failed check of only the second URL", err)
	}
}

func TestRunURL_ReportsNoCredentialsOfAFailedRequest(t *testing.T) {
	for name, respond := range map[string]http.HandlerFunc{
		"a closed connection": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"a redirect": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "/total/?"+r.URL.RawQuery, http.StatusTemporaryRedirect)
		},
		"no HTTP": func(w http.ResponseWriter, r *http.Request) {
			if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
				_, _ = fmt.Fprintln(conn, r.URL)
				_ = conn.Close()
			}
		},
		"an invalid location": func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Location", "/%zz?"+r.URL.RawQuery)
			w.WriteHeader(http.StatusFound)
		},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			var received atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if user, password, _ := r.BasicAuth(); user != "secret" || password != "secret/" {
					t.Errorf("the request has the user %q and the password %q", user, password)
				}
				if received.Add(1) == 2 {
					interrupt()
					<-r.Context().Done()
				}
				respond(w, r)
			}))
			defer server.Close()
			address := "http://secret:secret%2F@" + server.Listener.Addr().String() + "/total?token=secret"
			results, err := runInProcess(ctx, t, "-url", address, "-callers", "1", "-duration", "1h")
			must(t, err)
			text := fmt.Sprint(results, results.FailedChecks())
			if strings.Contains(text, "secret") || !strings.Contains(text, "The first error: ") {
				t.Errorf("want the error without the credentials:\n%s", text)
			}
		})
	}
}

func TestRunURL_CountsTimeouts(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		<-r.Context().Done()
	}))
	defer server.Close()
	results, err := runInProcess(t.Context(), t, "-url", server.URL, "-rate=1", "-duration=900ms", "-timeout=1s")
	must(t, err)
	checkFigures(t, results, "GET, 1/s: ", map[string]float64{
		"timed out": 1, "longest gap": 900, "periods with errors": 1,
	})
}

func TestRunURL_RefusesBadInput(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("a request was sent")
	}))
	defer server.Close()
	replacer := strings.NewReplacer("URL", "-url "+server.URL, "HOST", server.Listener.Addr().String())
	for args, want := range map[string]string{
		"-method PUT":                       "add -url",
		"URL -fault kill":                   "-fault does not apply",
		"URL -url HOST":                     "-url 2: the URL is invalid",
		"URL -keys 5":                       "no request has a key",
		"URL/{key} -key a -keys 5":          "lacks {n}",
		"URL/{key} -key a-{key}":            "lacks {n}",
		"URL/{key} -key a-{N}":              "lacks {n}",
		"URL -body a-{n}":                   "has {n} but no {key}",
		"URL -header A:{Key}":               "has {Key} but no {key}",
		"URL -ok 20":                        "no HTTP status",
		"URL -timeout 0":                    "-timeout is 0",
		"URL -body @absent":                 "-body: open absent",
		"URL -ca run.go":                    "only to TLS",
		"-url https://HOST -ca run.go":      "has no certificate",
		"-url https://HOST -cert-key a.pem": "set -cert and -cert-key",
		"-url https://HOST":                 "check -url",
	} {
		_, err := runInProcess(t.Context(), t, strings.Fields(replacer.Replace(args))...)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", args, err, want)
		}
	}
}
