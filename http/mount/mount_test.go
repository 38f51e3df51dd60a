package mount

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/skshohagmiah/clusterkit/hooks/inflight"
)

func TestAdmit_ALeavingNodeLetsAnEventSourceReconnect(t *testing.T) {
	var m Mount
	m.Refuses.Store(true)
	handler := m.Admit(inflight.Grace{}, http.NotFoundHandler())
	for accept, want := range map[string]int{
		"text/event-stream":                   http.StatusOK,
		"application/json, text/event-stream": http.StatusServiceUnavailable,
	} {
		request := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
		request.Header.Set("Accept", accept)
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, request)
		isStream := response.Header().Get("Content-Type") == "text/event-stream"
		if response.Code != want || isStream != (want == http.StatusOK) {
			t.Errorf("%s: got status %d with %v, want %d", accept, response.Code, response.Header(), want)
		}
	}
}
