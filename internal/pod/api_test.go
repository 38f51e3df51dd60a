package pod

import (
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit/internal/testutil/kubeapi"
)

// serveAPI returns an API that reaches the handler over real TLS.
func serveAPI(t *testing.T, handler http.Handler) API {
	server := httptest.NewUnstartedServer(handler)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	t.Cleanup(server.Close)
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return API{URL: server.URL, AccountDir: kubeapi.AccountDir(t, authority)}
}

func TestAPI_UsesTheCurrentFilesOfTheAccount(t *testing.T) {
	for file, wantsNoAccess := range map[string]bool{"token": true, "namespace": true, "ca.crt": false} {
		api := serveAPI(t, kubeapi.New("app", 3))
		if wanted, err := api.wantedPods(t.Context(), "app"); err != nil || wanted != (ordinals{0, 3}) {
			t.Fatalf("the control has returned %v and %v, want three pods", wanted, err)
		}

		if err := os.WriteFile(filepath.Join(api.AccountDir, file), []byte("other"), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := api.wantedPods(t.Context(), "app"); err == nil || errors.Is(err, errNoAccess) != wantsNoAccess {
			t.Errorf("with another %s, the error is %v", file, err)
		}

		if err := os.Remove(filepath.Join(api.AccountDir, file)); err != nil {
			t.Fatal(err)
		}
		if _, err := api.wantedPods(t.Context(), "app"); !errors.Is(err, errNoAccess) {
			t.Errorf("without %s, the error is %v, want errNoAccess", file, err)
		}
	}
}

func TestAPI_DoesNotGuessFromAnUnexpectedResponse(t *testing.T) {
	for _, body := range []string{"", "{}", `{"spec": {}}`, `{"spec": {"replicas": "3"}}`, "<html>"} {
		api := serveAPI(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, body)
		}))
		if wanted, err := api.wantedPods(t.Context(), "app"); err == nil {
			t.Errorf("the response %q gives %v, want an error", body, wanted)
		}
	}
}

func TestAPI_MeasuresTheGracePeriodOnTheServersClock(t *testing.T) {
	api := serveAPI(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Date", "Mon, 01 Jan 2001 10:20:00 GMT")
		_, _ = io.WriteString(w, `{"metadata": {"uid": "a", "deletionTimestamp": "2001-01-01T11:00:00Z",
			"deletionGracePeriodSeconds": 3600}}`)
	}))
	for uid, want := range map[string]deletion{
		"a":                {hasBegun: true, gracePeriod: time.Hour, remaining: 40 * time.Minute},
		"a pod's ancestor": {hasBegun: true},
	} {
		if got, err := api.deletionOf(t.Context(), "app-0", uid); got != want || err != nil {
			t.Errorf("the UID %q gives %+v and %v, want %+v", uid, got, err, want)
		}
	}
}

func TestRetryAfter(t *testing.T) {
	for value, want := range map[string]time.Duration{
		"": 0, "0": 0, "-1": 0, "soon": 0, "8": 8 * time.Second, "3600": maxRetryAfter, "99999999999": maxRetryAfter,
	} {
		if got := retryAfter(http.Header{"Retry-After": {value}}); got != want {
			t.Errorf("Retry-After %q gives %v, want %v", value, got, want)
		}
	}
}

func TestInCluster_ReadsTheVariablesOfTheKubelet(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_PORT", "6443")
	for host, want := range map[string]string{
		"": "", "10.0.0.1": "https://10.0.0.1:6443", "fd::1": "https://[fd::1]:6443",
	} {
		t.Setenv("KUBERNETES_SERVICE_HOST", host)
		if got := InCluster().URL; got != want {
			t.Errorf("the host %q gives the URL %q, want %q", host, got, want)
		}
	}
}
