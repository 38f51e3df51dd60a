package route

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Suppose that node-2 is stopping, and holds back a request from node-1 while its own report of 15 s finishes. If it
// then forwarded that request to its successor, it would have to stay for another 15 s, until that one has finished
// too. So it returns the request to node-1, which forwards it again.
//
// That is possible only while the sender has the whole body. A sender that knows of a move therefore sends
// "Expect: 100-continue", and withholds the body until the owner has admitted the request. If the client has sent that
// header itself, the body waits until the handler wants it, as it would on one node.

// continueTimeout is so long that the transport never sends a withheld body by itself.
const continueTimeout = 365 * 24 * time.Hour

// errReturned means that the next node has not run the request, because the key has moved.
var errReturned = errors.New("the key has moved to another node")

var errBodyRefused = errors.New("the client sends no body, because the handler has responded before asking for it")

// expectsContinue reports whether the client waits for status 100. An HTTP/2 server hides that.
func expectsContinue(r *http.Request) bool {
	return strings.EqualFold(r.Header.Get("Expect"), "100-continue")
}

// withholdBody makes the transport wait for the owner's call of askForBody before it reads the body of out.
func withholdBody(out *http.Request) {
	out.Header["Expect"] = []string{"100-continue"}
	out.ProtoMajor, out.ProtoMinor = 1, 1 // Without a version, the transport sends the header, but does not wait.
}

// askForBody asks the sender of a returnable request for its body. It reports false if it is too late for that.
func (l *linkWriter) askForBody() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.status == 0 && l.body.isWithheld.Load() {
		l.server.WriteHeader(http.StatusContinue)
		l.body.isWithheld.Store(false) // Only now, or a concurrent read would make the server write status 100 too.
	}
	return !l.body.isWithheld.Load()
}

// returnRequest tells the sender of a returnable request to find the owner again, in at least the given version.
func (l *linkWriter) returnRequest(version uint64) {
	l.status = http.StatusMisdirectedRequest
	_ = l.send(returnedPrefix + strconv.FormatUint(version, 10)) // Only a body can fail.
}

// returnedAt returns the version that returnRequest has sent, or 0 for any other response. The status counts too,
// because a handler that has hijacked the connection may repeat the headers of its client.
func returnedAt(response *http.Response) uint64 {
	text, isReturned := strings.CutPrefix(response.Header.Get(envelopeHeader), returnedPrefix)
	if !isReturned || response.StatusCode != http.StatusMisdirectedRequest {
		return 0
	}
	version, _ := strconv.ParseUint(text, 10, 64) // Only nodes write it.
	return version
}
