package route

import (
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// A request may wait at the old owner during a move. If that node then forwarded it, a stopping node would have to wait
// twice: for its own long requests, and then for those of its successor. So it returns the request to the sender, which
// forwards it again.
//
// That is possible only while the sender has the whole body. A sender that knows of a move therefore sends
// "Expect: 100-continue", and withholds the body until the owner has admitted the request.

// continueTimeout is so long that the transport never sends a withheld body by itself.
const continueTimeout = 365 * 24 * time.Hour

// errReturned means that the next node has not run the request, because the key has moved.
var errReturned = errors.New("the key has moved to another node")

// withholdBody makes the transport wait for the owner's call of admit before it reads the body of out.
func withholdBody(out *http.Request) {
	out.Header["Expect"] = []string{"100-continue"}
	out.ProtoMajor, out.ProtoMinor = 1, 1 // Without a version, the transport sends the header, but does not wait.
}

// admit asks the sender of a returnable request for its body.
func (l *linkWriter) admit() {
	if l.request.ContentLength != 0 {
		l.server.WriteHeader(http.StatusContinue)
	}
}

// returnRequest tells the sender of a returnable request to find the owner again, in at least the given version.
func (l *linkWriter) returnRequest(version uint64) {
	l.status = http.StatusMisdirectedRequest
	l.server.Header().Set(envelopeHeader, returnedPrefix+strconv.FormatUint(version, 10))
	l.server.WriteHeader(l.status)
}

// returnedAt returns the version that returnRequest has sent, or 0 for any other response.
func returnedAt(response *http.Response) uint64 {
	text, isReturned := strings.CutPrefix(response.Header.Get(envelopeHeader), returnedPrefix)
	if !isReturned {
		return 0
	}
	version, _ := strconv.ParseUint(text, 10, 64) // Only nodes write it.
	return version
}
