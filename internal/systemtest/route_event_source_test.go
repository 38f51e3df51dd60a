package systemtest

import (
	"net/http"
	"testing"
	"time"

	"github.com/skshohagmiah/clusterkit"
	"github.com/skshohagmiah/clusterkit/internal/testutil/bubble"
)

// A browser's EventSource reconnects after the end of a stream, but never after a status other than 200.
func TestRoute_FailureLetsAnEventSourceReconnect(t *testing.T) {
	const accept, acceptBoth = "Accept: text/event-stream", "Accept: application/json, text/event-stream"
	tests := map[string]struct {
		fault  func(ownerCluster)
		status int
		text   string
	}{
		"no quorum":  {func(c ownerCluster) { c.Kill(1, 2); time.Sleep(10 * time.Second) }, 503, "send the request"},
		"owner dies": {func(c ownerCluster) { c.Kill(1) }, 502, "may have run"},
		"key moves":  {func(c ownerCluster) { c.move(c.keyOn(1), 2) }, 502, "may have run"},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := newRouteCluster(t, func(_ *clusterkit.ClusterKit, _ http.ResponseWriter, r *http.Request) {
					<-r.Context().Done()
				})
				target := "/rooms?key=" + c.keyOn(1)
				browser, other := make(chan reply, 1), make(chan reply, 1)
				send := func() {
					go func() { browser <- c.send(0, "GET "+target, "", accept) }()
					go func() { other <- c.send(0, "POST "+target, "", acceptBoth) }()
				}
				if test.status == http.StatusServiceUnavailable {
					test.fault(c)
					send()
				} else {
					send()
					time.Sleep(time.Second)
					test.fault(c)
				}
				wantReply(t, <-other, test.status, test.text)
				got := <-browser
				wantReply(t, got, 200, test.text)
				if contentType := got.header.Get("Content-Type"); contentType != "text/event-stream" {
					t.Errorf("got Content-Type %q, want an event stream", contentType)
				}
			})
		})
	}
}
