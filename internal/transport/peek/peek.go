// Package peek finds the key of an HTTP request without consuming its body. A client's transport and a node's routes
// share it, so that they find the same key.
package peek

import (
	"bytes"
	"errors"
	"io"
	"net/http"
)

// maxPeekBytes limits how much of a body the key function may read.
const maxPeekBytes = 1 << 20

// ErrKeyOutOfReach means that a request may have a key, but that the key function could not read enough of its body.
var ErrKeyOutOfReach = errors.New("the key function may read only 1 MiB of the body: " +
	"send a smaller body, or put the key in a header or the URL")

// FindKey calls keyOf. The returned request has the whole body, even if the function has read from it.
// The error is ErrKeyOutOfReach if keyOf has tried to read too much, and has then returned "".
func FindKey(r *http.Request, keyOf func(*http.Request) string) (string, *http.Request, error) {
	if r.Body == nil || r.Body == http.NoBody {
		return keyOf(r), r, nil
	}
	var peeked bytes.Buffer
	probe := *r
	probe.Body = http.MaxBytesReader(nil, io.NopCloser(io.TeeReader(r.Body, &peeked)), maxPeekBytes)
	key := keyOf(&probe)
	if probe.MultipartForm != nil {
		_ = probe.MultipartForm.RemoveAll() // The request does not depend on these temporary files.
	}
	if peeked.Len() == 0 {
		return key, r, nil
	}
	restored := *r
	restored.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&peeked, r.Body), r.Body}
	if key == "" && peeked.Len() > maxPeekBytes {
		return "", &restored, ErrKeyOutOfReach
	}
	return key, &restored, nil
}
