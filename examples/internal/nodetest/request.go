package nodetest

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// Send passes a request such as "POST /mail" to a handler, and returns the response.
func Send(t *testing.T, handler http.Handler, request string) *httptest.ResponseRecorder {
	method, target, _ := strings.Cut(request, " ")
	response := httptest.NewRecorder()
	handler.ServeHTTP(response, httptest.NewRequestWithContext(t.Context(), method, target, nil))
	return response
}

// Expect is like Send, but fails the test unless the response has the status. It returns the trimmed body.
// It may be called concurrently.
func Expect(t *testing.T, handler http.Handler, request string, status int) string {
	t.Helper()
	response := Send(t, handler, request)
	if response.Code != status {
		t.Errorf("%s: got %d %s, want %d", request, response.Code, response.Body, status)
	}
	return strings.TrimSpace(response.Body.String())
}
