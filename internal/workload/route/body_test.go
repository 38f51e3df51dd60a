package route

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// The transport reads the body on goroutines of its own, which must not use the response.
func TestRequestBody_LimitDoesNotTouchTheResponse(t *testing.T) {
	type wrapper struct{ io.ReadCloser }
	handler := func(w http.ResponseWriter, r *http.Request) {
		r.Body = &wrapper{r.Body}
		body := requestBody{spawn: func(read func()) { read() }}
		body.attach(new(http.Request), r)
		_, err := io.ReadAll(&body)
		if _, isTooLarge := errors.AsType[*http.MaxBytesError](err); !isTooLarge || len(w.Header()) > 0 {
			t.Errorf("the read has ended with %v, and the response has the headers %v", err, w.Header())
		}
	}
	server := httptest.NewServer(http.MaxBytesHandler(http.HandlerFunc(handler), 3))
	defer server.Close()
	response, err := server.Client().Post(server.URL, "text/plain", strings.NewReader("text"))
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()
}
